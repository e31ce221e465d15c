//! Formats errors from object stores.

/// Formats an error without the query strings of its URLs, because the query string of a signed URL
/// contains credentials.
pub fn text(error: object_store::Error) -> String {
    without_queries(&error.to_string())
}

fn without_queries(text: &str) -> String {
    let words = text.split(' ').map(|word| match word.split_once('?') {
        Some((url, _)) if url.contains("://") => url,
        _ => word,
    });
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_contain_no_signatures() {
        let actual = without_queries("GET https://a/b?sig=secret in 1s, why? no");
        assert_eq!(actual, "GET https://a/b in 1s, why? no");
    }
}
