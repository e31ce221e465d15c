//! Integers in the forms that Go's `protojson` accepts, such as `15`, `1.50e1` and `"15"`.

/// Converts a number to plain digits. Returns `None` if the number is not an integer or is too long
/// for any field.
pub fn digits(number: &str) -> Option<String> {
    /// The number of digits of the largest 64-bit integer.
    const DIGITS_MAX: usize = 20;
    let (sign, number) = match number.strip_prefix('-') {
        Some(rest) => ("-", rest),
        None => ("", number),
    };
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, ""));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    // JSON has no leading zeros, so this only removes an integer part that is exactly `0`.
    let whole = whole.strip_prefix('0').unwrap_or(whole);
    let fraction = fraction.trim_end_matches('0');
    if whole.is_empty() && fraction.is_empty() {
        return Some("0".to_owned());
    }
    let exponent: i32 = match exponent {
        "" => 0,
        written => written.parse().ok()?,
    };
    let shift = exponent.unsigned_abs() as usize;
    if exponent >= 0 {
        let zeros = shift.checked_sub(fraction.len())?;
        let fits = whole.len() + shift <= DIGITS_MAX;
        return fits.then(|| format!("{sign}{whole}{fraction}{}", "0".repeat(zeros)));
    }
    let (kept, dropped) = whole.split_at(whole.len().checked_sub(shift)?);
    let is_whole = fraction.is_empty() && dropped.bytes().all(|digit| digit == b'0');
    is_whole.then(|| format!("{sign}{kept}"))
}

/// Returns the JSON number at the start of `text`. As in Go, the next character may be anything
/// that can't continue a number.
pub fn leading(text: &str) -> Option<&str> {
    let bytes = text.as_bytes();
    let digits_from = |at: usize| {
        let digits = bytes[at.min(bytes.len())..].iter();
        digits.take_while(|byte| byte.is_ascii_digit()).count()
    };
    let mut at = usize::from(bytes.first() == Some(&b'-'));
    at += match bytes.get(at)? {
        b'0' => 1,
        b'1'..=b'9' => digits_from(at),
        _ => return None,
    };
    if bytes.get(at) == Some(&b'.') && digits_from(at + 1) > 0 {
        at += 1 + digits_from(at + 1);
    }
    if matches!(bytes.get(at), Some(b'e' | b'E')) && bytes.len() > at + 1 {
        at += 1;
        if matches!(bytes[at], b'+' | b'-') {
            at += 1;
            bytes.get(at)?;
        }
        at += digits_from(at);
    }
    let belongs = |byte: &u8| byte.is_ascii_alphanumeric() || b"-+._".contains(byte);
    (!bytes.get(at).is_some_and(belongs)).then(|| &text[..at])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_are_recognised_in_any_notation() {
        for (number, whole) in [
            ("0", Some("0")),
            ("-0.0e99999999999", Some("0")),
            ("-12", Some("-12")),
            ("1.50e1", Some("15")),
            ("1.5e3", Some("1500")),
            ("1200e-2", Some("12")),
            ("0.5e1", Some("5")),
            ("1.5", None),
            ("15e-1", None),
            ("1e-1", None),
            ("1e20", None),
            ("1e99999999999", None),
            ("18446744073709551615", Some("18446744073709551615")),
        ] {
            assert_eq!(digits(number).as_deref(), whole, "{number}");
        }
    }

    #[test]
    fn a_text_may_begin_with_a_number() {
        for (text, number) in [
            ("12", Some("12")),
            ("-1.5e+3", Some("-1.5e+3")),
            ("12 34", Some("12")),
            ("1,x", Some("1")),
            ("12abc", None),
            ("01", None),
            ("1.", None),
            ("1e+", None),
            ("1e,", Some("1e")),
            ("", None),
            ("-", None),
            ("true", None),
        ] {
            assert_eq!(leading(text), number, "{text}");
        }
    }
}
