//! Suggestions for misspelt flags, variables and config keys.

use super::flags::FLAGS;

/// The flag most similar to `name`, if one is similar enough.
pub fn closest_flag(name: &str) -> Option<&'static str> {
    let special = ["config-file", "check-config", "version", "help"];
    let names = FLAGS.iter().map(|flag| flag.name.as_str()).chain(special);
    let own = format!("sternpost-{name}");
    let exact = names.clone().find(|known| *known == own);
    exact.or_else(|| closest(name, names))
}

/// The name most similar to `name`. A candidate qualifies if it begins with `name`, or if its edit
/// distance is at most three and at most a third of the length of `name`.
pub fn closest<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let typos_max = (name.len() / 3).min(3);
    names
        .map(|known| match known.strip_prefix(name) {
            Some(_) if name.len() >= 4 => (1, known),
            _ => (strsim::osa_distance(name, known), known),
        })
        .filter(|(distance, _)| *distance <= typos_max)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, known)| known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typos_get_a_suggestion() {
        for (typo, meant) in [
            ("nmae", "name"),
            ("listen-client-url", "listen-client-urls"),
            ("quota-backend", "quota-backend-bytes"),
            ("snapshot-cuont", "snapshot-count"),
            ("console", "sternpost-console"),
            ("check-confg", "check-config"),
        ] {
            assert_eq!(closest_flag(typo), Some(meant), "{typo}");
        }
        for strange in ["nope", "x", "", "no-such-flag-at-all"] {
            assert_eq!(closest_flag(strange), None, "{strange}");
        }
    }
}
