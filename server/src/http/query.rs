//! Parses query strings.

/// The decoded values of a key, in order.
pub fn values(query: Option<&str>, key: &str) -> Vec<String> {
    pairs(query)
        .filter(|(name, _)| name == key)
        .map(|(_, value)| value.into_owned())
        .collect()
}

/// Whether the query contains a key, with or without a value.
pub fn has(query: Option<&str>, key: &str) -> bool {
    pairs(query).any(|(name, _)| name == key)
}

fn pairs(query: Option<&str>) -> form_urlencoded::Parse<'_> {
    form_urlencoded::parse(query.unwrap_or_default().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_may_repeat_or_lack_a_value() {
        let query = Some("exclude=a&verbose&exclude=b%20c&exclude=%zz");
        assert_eq!(values(query, "exclude"), ["a", "b c", "%zz"]);
        assert!(has(query, "verbose") && !has(query, "a") && !has(None, "a"));
    }
}
