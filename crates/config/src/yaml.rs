//! Parses the text of a config file into a tree, like etcd's YAML parser. The file may be UTF-8, or
//! UTF-16 with a byte order mark. Only the first document counts. Merge keys are supported. If a
//! key occurs twice, the last value wins.

use crate::flags::is_own;
use serde::{
    Deserialize, Deserializer,
    de::{EnumAccess, Error, MapAccess, SeqAccess, VariantAccess as _, Visitor},
};
use serde_json::{Map, Value};
use std::fmt;

/// The merge key: it merges other mappings into the mapping that contains it.
const MERGE: &str = "<<";

/// Parses a file. The error contains the line number.
pub fn read(bytes: &[u8]) -> Result<Map<String, Value>, String> {
    let text = sternpost_text::decode(bytes).map_err(|error| error.to_string())?;
    let mut documents = serde_yaml_ng::Deserializer::from_str(&text).map(Tree::deserialize);
    let tree = documents.next().unwrap_or(Ok(Tree(Value::Null)));
    let Tree(tree) = tree.map_err(|error| error.to_string())?;
    // etcd ignores later documents and their errors, but our settings must not be lost in them.
    for Tree(later) in documents.map_while(Result::ok) {
        if let Some(key) = later
            .as_object()
            .and_then(|it| it.keys().find(|key| is_own(key)))
        {
            return Err(format!(
                "{key} is in a later YAML document: remove the `---` line before it"
            ));
        }
    }
    match tree {
        Value::Object(keys) => Ok(keys),
        Value::Null => Ok(Map::new()),
        _ => Err("it must be a mapping of keys to values, such as `name: m1`".to_owned()),
    }
}

/// A YAML value of any type.
struct Tree(Value);

impl<'de> Deserialize<'de> for Tree {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TreeVisitor).map(Self)
    }
}

struct TreeVisitor;

impl<'de> Visitor<'de> for TreeVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    /// Called for an empty file.
    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        // The tree holds JSON values, and JSON has no infinity. An infinite number therefore
        // becomes a string, which every numeric flag rejects.
        let number = Value::from(value);
        Ok(if number.is_null() {
            value.to_string().into()
        } else {
            number
        })
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(Tree(part)) = parts.next_element()? {
            list.push(part);
        }
        Ok(Value::Array(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut keys = Map::new();
        while let Some((key, Tree(value))) = entries.next_entry::<String, Tree>()? {
            match (key == MERGE, value) {
                (false, value) => drop(keys.insert(key, value)),
                (true, Value::Array(tables)) => {
                    // Merge in reverse order, so that earlier mappings take precedence.
                    for table in tables.into_iter().rev() {
                        keys.extend(merged(table)?);
                    }
                }
                (true, table) => keys.extend(merged(table)?),
            }
        }
        Ok(Value::Object(keys))
    }

    /// Ignores unknown tags.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<Value, A::Error> {
        let (_, value) = tagged.variant::<String>()?;
        value.newtype_variant::<Tree>().map(|Tree(value)| value)
    }
}

fn merged<E: Error>(table: Value) -> Result<Map<String, Value>, E> {
    match table {
        Value::Object(keys) => Ok(keys),
        _ => Err(E::custom(
            "map merge requires map or sequence of maps as the value",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn tree(bytes: &[u8]) -> Value {
        Value::Object(read(bytes).unwrap())
    }

    #[test]
    fn all_encodings_give_the_same_tree() {
        let text = "name: m1\r\nlog-outputs: [ä]\r\n---\r\n";
        let expected = json!({"name": "m1", "log-outputs": ["ä"]});
        let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for (mark, bytes) in [
            (&b""[..], text.as_bytes()),
            (b"\xef\xbb\xbf", text.as_bytes()),
            (b"\xff\xfe", &little),
            (b"\xfe\xff", &big),
        ] {
            assert_eq!(tree(&[mark, bytes].concat()), expected, "{mark:?}");
        }
        assert!(read(b"name: \xe4").unwrap_err().contains("UTF-8"));
        assert!(read(b"\xff\xfen").unwrap_err().contains("UTF-8"));
    }

    #[test]
    fn only_the_first_document_is_read() {
        for text in [
            "a: 1\n---\nb: [",
            "a: 1\n---\nb: *c\n---\nd: 2",
            "---\na: 1\n...\n",
            "%YAML 1.1\n---\na: 1",
        ] {
            assert_eq!(tree(text.as_bytes()), json!({"a": 1}), "{text}");
        }
        assert_eq!(tree(b""), json!({}));
        assert_eq!(tree(b"# nothing"), json!({}));
        assert_eq!(tree(b"---\n---\na: 1"), json!({}));
    }

    #[test]
    fn last_duplicate_key_wins_and_merges_apply_in_order() {
        let table = [
            ("a: 1\na: 2", json!({"a": 2})),
            ("x: &x {a: 1}\n<<: *x\na: 2", json!({"x": {"a": 1}, "a": 2})),
            ("x: &x {a: 1}\na: 2\n<<: *x", json!({"x": {"a": 1}, "a": 1})),
            ("<<: [{a: 1}, {a: 2, b: 3}]", json!({"a": 1, "b": 3})),
            ("1: a\ntrue: !tag b", json!({"1": "a", "true": "b"})),
        ];
        for (text, expected) in table {
            assert_eq!(tree(text.as_bytes()), expected, "{text}");
        }
        for bad in ["<<: a", "<<: [a]", "a b", "[a]", "a: [", "a: *b"] {
            assert!(read(bad.as_bytes()).is_err(), "{bad}");
        }
    }

    #[test]
    fn our_settings_are_not_lost_in_a_later_document() {
        assert!(read(b"name: a\n---\nname: b\n---\n[").is_ok());
        assert!(
            read(b"name: a\n---\nsternpost-usage: true")
                .unwrap_err()
                .contains("later YAML document")
        );
    }
}
