//! Domain names in certificates, and the name constraints for them.

/// Whether Go accepts a string as a domain: non-empty labels of printable ASCII characters. The
/// empty string is valid, too.
pub fn is_domain(text: &str) -> bool {
    let is_letter = |byte: u8| byte.is_ascii_graphic();
    text.is_empty()
        || text
            .split('.')
            .all(|label| !label.is_empty() && label.bytes().all(is_letter))
}

/// Whether a string is a valid constraint: a domain with an optional leading dot. With the dot, the
/// constraint covers only subdomains.
pub fn is_subtree(text: &str) -> bool {
    match text.strip_prefix('.') {
        Some(rest) => !rest.is_empty() && is_domain(rest),
        None => is_domain(text),
    }
}

/// Whether a constraint covers a domain. The empty constraint covers all domains.
pub fn is_in(domain: &str, subtree: &str) -> bool {
    let Some(start) = domain.len().checked_sub(subtree.len()) else {
        return false;
    };
    let (before, end) = domain.as_bytes().split_at(start);
    end.eq_ignore_ascii_case(subtree.as_bytes())
        && (before.is_empty()
            || subtree.is_empty()
            || subtree.starts_with('.')
            || before.ends_with(b"."))
}

/// Whether a wildcard name matches a constraint for a single host: `*.a.example` matches
/// `b.a.example`.
pub fn may_be_in(wildcard: &str, subtree: &str) -> bool {
    let parent = |name: &'_ str| name.find('.').map(|dot| name[dot..].to_ascii_lowercase());
    wildcard.starts_with('*') && parent(wildcard).is_some_and(|one| parent(subtree) == Some(one))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domains_have_labels() {
        for good in ["", "a", "a.b", "*.a", "a_b.c", "a:1"] {
            assert!(is_domain(good) && is_subtree(good), "{good}");
        }
        for bad in [".", "a.", "a..b", "a b", "ä"] {
            assert!(!is_domain(bad) && !is_subtree(bad), "{bad}");
        }
        assert!(is_subtree(".a.b") && !is_domain(".a.b"));
    }

    #[test]
    fn subtrees_end_at_dots() {
        let table = [
            ("a.example", "example", true),
            ("A.Example", "a.eXample", true),
            ("aexample", "example", false),
            ("example", "a.example", false),
            ("a.example", ".example", true),
            ("example", ".example", false),
            ("a", "", true),
        ];
        for (domain, subtree, expected) in table {
            assert_eq!(is_in(domain, subtree), expected, "{domain} {subtree}");
        }
        assert!(may_be_in("*.a.example", "b.A.example"));
        assert!(!may_be_in("*.a.example", "b.c.example"));
        assert!(!may_be_in("x.a.example", "b.a.example") && !may_be_in("*", "b"));
    }
}
