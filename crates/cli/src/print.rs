//! Prints the result of a command in the formats of `--write-out`.

use super::failure::Failure;
use serde_json::Value;

/// The formats that a result can have.
const FORMATS: [&str; 4] = ["simple", "table", "fields", "json"];

/// One value in a command's result, with the name that it has in each output format.
pub struct Field {
    /// The column heading in the format `table`.
    pub column: &'static str,
    /// The name in the format `fields`.
    pub name: &'static str,
    /// The key in the format `json`.
    pub key: &'static str,
    /// The value for human readers.
    pub display: String,
    /// The raw value, for the formats `json` and `fields`.
    pub value: Value,
}

impl Field {
    /// A number that is printed unchanged in all formats.
    pub fn number<N: ToString + Into<Value>>(
        name: &'static str,
        column: &'static str,
        key: &'static str,
        value: N,
    ) -> Self {
        Self {
            column,
            name,
            key,
            display: value.to_string(),
            value: value.into(),
        }
    }
}

/// Refuses an unknown format. Commands call this first, before they do any work.
pub fn check(form: &str) -> Result<(), Failure> {
    match form {
        // etcdutl refuses this format, too: etcd's API has no protobuf messages for these results.
        "protobuf" => Err("protobuf not supported as output format"),
        form if FORMATS.contains(&form) => Ok(()),
        _ => Err("unsupported output format"),
    }
    .map_err(|text| Failure::Format(format!("{text}: use simple, table, fields or json")))
}

/// Formats a result.
pub fn text(form: &str, fields: &[Field]) -> Result<String, Failure> {
    check(form)?;
    Ok(match form {
        "json" => json(fields) + "\n",
        _ => lines(form, &[fields]),
    })
}

/// Formats a list of results with the same fields.
pub fn rows(form: &str, rows: &[Vec<Field>]) -> Result<String, Failure> {
    check(form)?;
    let rows: Vec<&[Field]> = rows.iter().map(Vec::as_slice).collect();
    Ok(match form {
        "json" => {
            let objects: Vec<String> = rows.iter().map(|fields| json(fields)).collect();
            format!("[{}]\n", objects.join(","))
        }
        _ => lines(form, &rows),
    })
}

fn json(fields: &[Field]) -> String {
    let pairs = fields.iter().map(|f| format!("{:?}:{}", f.key, f.value));
    format!("{{{}}}", pairs.collect::<Vec<_>>().join(","))
}

/// Renders the human-readable formats.
fn lines(form: &str, rows: &[&[Field]]) -> String {
    let display = rows.iter().map(|row| {
        let cells = row.iter().map(|field| field.display.as_str());
        cells.collect::<Vec<_>>()
    });
    match form {
        "fields" => {
            let lines = rows.iter().copied().flatten().map(|field| {
                let value = match &field.value {
                    Value::String(value) => value.clone(),
                    value => value.to_string(),
                };
                format!("{:?} : {value}\n", field.name)
            });
            lines.collect()
        }
        "table" => match rows.first() {
            Some(first) => {
                let columns: Vec<String> = first.iter().map(|f| f.column.to_uppercase()).collect();
                table(&columns, &display.collect::<Vec<_>>())
            }
            None => String::new(),
        },
        _ => display.map(|cells| cells.join(", ") + "\n").collect(),
    }
}

fn table(columns: &[String], rows: &[Vec<&str>]) -> String {
    let width = |text: &str| text.chars().count();
    let widths = columns.iter().enumerate().map(|(number, column)| {
        let cells = rows.iter().map(|row| width(row[number]));
        cells.max().unwrap_or(0).max(width(column))
    });
    let widths: Vec<usize> = widths.collect();
    let rule = |left: &str, between: &str, right: &str| {
        let lines: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
        format!("{left}{}{right}\n", lines.join(between))
    };
    let head = columns.iter().zip(&widths);
    let head: String = head
        .map(|(text, width)| format!("│ {text:^width$} "))
        .collect();
    let cells = rows.iter().map(|row| {
        let cells = row.iter().zip(&widths);
        let cells = cells.map(|(text, width)| format!("│ {text:>width$} "));
        cells.collect::<String>() + "│\n"
    });
    let cells: String = cells.collect();
    let (top, middle, bottom) = (
        rule("┌", "┬", "┐"),
        rule("├", "┼", "┤"),
        rule("└", "┴", "┘"),
    );
    format!("{top}{head}│\n{middle}{cells}{bottom}")
}

/// Formats a row of numbers. The name is the last column, because its width is unknown.
pub fn row(numbers: &[&str], name: &str) -> String {
    let numbers: Vec<String> = numbers
        .iter()
        .map(|number| format!("{number:>9}"))
        .collect();
    format!("{}  {name}\n", numbers.join(" "))
}

/// Formats a size as etcd's tools do: in powers of 1000, with one decimal place for values below 10
/// (`1.5 MB`, but `15 MB`). Sizes in plain bytes have no decimals.
pub fn length(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    let mut unit = 0;
    let mut value = bytes as f64;
    while value >= 1000.0 && unit + 1 < UNITS.len() {
        value /= 1000.0;
        unit += 1;
    }
    let rounded = (value * 10.0 + 0.5).floor() / 10.0;
    if unit > 0 && rounded < 10.0 {
        format!("{rounded:.1} {}", UNITS[unit])
    } else {
        format!("{rounded:.0} {}", UNITS[unit])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_uses_the_requested_format() {
        let fields = [Field::number("Hash", "hash", "hash", 7)];
        for (form, text) in [
            ("simple", "7\n"),
            ("fields", "\"Hash\" : 7\n"),
            ("json", "{\"hash\":7}\n"),
            (
                "table",
                "┌──────┐\n│ HASH │\n├──────┤\n│    7 │\n└──────┘\n",
            ),
        ] {
            assert_eq!(super::text(form, &fields).unwrap(), text);
        }
        let list = [
            vec![Field::number("Hash", "hash", "hash", 7)],
            vec![Field::number("Hash", "hash", "hash", 10_000)],
        ];
        for (form, text) in [
            ("simple", "7\n10000\n"),
            ("json", "[{\"hash\":7},{\"hash\":10000}]\n"),
            (
                "table",
                "┌───────┐\n│ HASH  │\n├───────┤\n│     7 │\n│ 10000 │\n└───────┘\n",
            ),
        ] {
            assert_eq!(rows(form, &list).unwrap(), text);
        }
        for (form, why) in [
            ("protobuf", "protobuf not supported as output format"),
            ("yaml", "unsupported output format"),
        ] {
            let refused = super::text(form, &fields).unwrap_err();
            let why = format!("{why}: use simple, table, fields or json");
            assert_eq!((refused.code(), refused.text()), (4, why.as_str()));
        }
    }

    #[test]
    fn sizes_are_formatted_with_units() {
        for (bytes, text) in [
            (7, "7 B"),
            (999, "999 B"),
            (20_480, "20 kB"),
            (1_234_567, "1.2 MB"),
            (8 << 30, "8.6 GB"),
        ] {
            assert_eq!(length(bytes), text);
        }
    }
}
