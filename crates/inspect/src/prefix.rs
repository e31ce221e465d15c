//! Treats keys as a tree, split at `/`.

use std::{collections::BTreeSet, sync::LazyLock};
use sternpost_process::text::escape;

/// The maximum number of slashes in a prefix. Deeper prefixes are counted only as part of their
/// parents.
const DEPTH_MAX: usize = 6;
const BYTES_MAX: usize = 200;

/// The directories in which kube-apiserver stores resources without their API group.
static BUILT_IN: LazyLock<BTreeSet<&[u8]>> = LazyLock::new(|| {
    let names = "\
        certificatesigningrequests clusterrolebindings clusterroles clustertrustbundles configmaps \
        controllerrevisions controllers cronjobs csidrivers csinodes csistoragecapacities daemonsets \
        deployments deviceclasses endpointslices events flowschemas horizontalpodautoscalers ingress \
        ingressclasses ipaddresses jobs leasecandidates leases limitranges masterleases minions \
        mutatingadmissionpolicies mutatingadmissionpolicybindings mutatingwebhookconfigurations \
        namespaces networkpolicies peerserverleases persistentvolumeclaims persistentvolumes \
        poddisruptionbudgets pods podtemplates priorityclasses prioritylevelconfigurations ranges \
        replicasets resourceclaims resourceclaimtemplates resourcequotas resourceslices rolebindings \
        roles runtimeclasses secrets serviceaccounts servicecidrs statefulsets storageclasses \
        validatingadmissionpolicies validatingadmissionpolicybindings \
        validatingwebhookconfigurations volumeattachments volumeattributesclasses";
    names.split(' ').map(str::as_bytes).collect()
});

/// The prefixes that a key counts towards, starting with the empty prefix.
pub(crate) fn of(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    let slashes = key
        .iter()
        .take(BYTES_MAX)
        .enumerate()
        .filter(|(_, byte)| **byte == b'/');
    std::iter::once(&key[..0]).chain(slashes.take(DEPTH_MAX).map(|(at, _)| &key[..=at]))
}

/// The next shorter prefix; `None` for the empty one.
pub fn parent(prefix: &[u8]) -> Option<&[u8]> {
    of(prefix.split_last()?.1).last()
}

/// The key and the range end that select all keys with a prefix.
pub fn range_of(prefix: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let end = match prefix.iter().rposition(|byte| *byte != 0xff) {
        Some(at) => [&prefix[..at], &[prefix[at] + 1]].concat(),
        None => vec![0],
    };
    (
        if prefix.is_empty() {
            vec![0]
        } else {
            prefix.to_vec()
        },
        end,
    )
}

/// Whether a request's key and range end select any key with a prefix.
pub fn overlaps(prefix: &[u8], key: &[u8], range_end: &[u8]) -> bool {
    key.starts_with(prefix) || key < prefix && (range_end == [0] || range_end > prefix)
}

/// Whether they select only such keys.
pub fn is_within(prefix: &[u8], key: &[u8], range_end: &[u8]) -> bool {
    let ends_inside = range_end.is_empty() || range_end.starts_with(prefix);
    key.starts_with(prefix) && (ends_inside || range_of(prefix).1 == range_end)
}

/// The Kubernetes resource that is stored under a prefix.
pub(crate) fn resource(prefix: &[u8]) -> Option<String> {
    let path = escape(prefix.strip_prefix(b"/registry/")?.strip_suffix(b"/")?);
    Some(match path.split('/').collect::<Vec<_>>()[..] {
        ["minions"] => "nodes".to_owned(),
        ["services", "specs"] => "services".to_owned(),
        ["services", "endpoints"] => "endpoints".to_owned(),
        [name] if name != "services" && !name.contains('.') => name.to_owned(),
        [group, name] if group.contains('.') => format!("{name}.{group}"),
        _ => return None,
    })
}

/// Whether a prefix is a group, the unit by which usage metrics are reported. Under `/registry/`,
/// each Kubernetes resource is a group. Elsewhere, each first path segment is a group. Groups never
/// overlap.
pub(crate) fn is_group(prefix: &[u8]) -> bool {
    if prefix.starts_with(b"/registry/") {
        resource(prefix).is_some()
    } else {
        prefix != b"/" && matches!(parent(prefix), Some(b"" | b"/"))
    }
}

/// The length of the Kubernetes resource at the start of `path`, with its last slash.
fn resource_bytes(path: &[u8]) -> Option<usize> {
    let segments = path.split_inclusive(|byte| *byte == b'/');
    let mut names = segments.filter_map(|it| it.strip_suffix(b"/"));
    let first = names.next()?;
    if BUILT_IN.contains(first) {
        return Some(first.len() + 1);
    }
    let second = names.next()?;
    let is_service =
        |one: &[u8], next: &[u8]| one == b"services" && matches!(next, b"specs" | b"endpoints");
    // A domain is an API group, unless it is a part of `--etcd-prefix`, such as `/kubernetes.io`.
    let is_custom = first.contains(&b'.')
        && first.last().is_some_and(u8::is_ascii_lowercase)
        && second != b"registry"
        && !second.contains(&b'.')
        && !names.next().is_some_and(|third| is_service(second, third));
    (is_custom || is_service(first, second)).then_some(first.len() + second.len() + 2)
}

/// The prefix by which `top` and the fair queues tell keys apart: the Kubernetes resource under any
/// `--etcd-prefix`, or else the key's group (see `is_group`), or else its longest prefix.
pub fn group(key: &[u8]) -> &[u8] {
    let head = &key[..key.len().min(BYTES_MAX)];
    // The first segment is the root, even if it has the name of a resource, as in `/events`.
    let mut roots = of(head).skip(2).map(<[u8]>::len);
    if key.starts_with(b"/")
        && let Some(end) = roots.find_map(|root| Some(root + resource_bytes(&head[root..])?))
    {
        return &key[..end];
    }
    let slashes = match key.strip_prefix(b"/registry/") {
        Some(path) => {
            let name = path.split(|byte| *byte == b'/').next().unwrap_or(path);
            3 + usize::from(name == b"services" || name.contains(&b'.'))
        }
        None => 1 + usize::from(key.starts_with(b"/")),
    };
    of(key).take(slashes + 1).last().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_covered_if_it_can_contain_a_key_with_the_prefix() {
        for (key, end, expected) in [
            ("b/1", "", true),
            ("b", "", false),
            ("a", "b/", false),
            ("a", "b/0", true),
            ("\0", "\0", true),
            ("b0", "\0", false),
        ] {
            assert_eq!(
                overlaps(b"b/", key.as_bytes(), end.as_bytes()),
                expected,
                "{key}..{end}"
            );
        }
    }

    #[test]
    fn resources_are_told_apart_under_any_root() {
        for root in [
            "/registry",
            "/registry/a",
            "/a",
            "/events",
            "/kubernetes.io",
            "/clusters/a.example.com",
            "/clusters/a.example.com/registry",
        ] {
            for resource in [
                "pods",
                "services/specs",
                "cert-manager.io/orders",
                "serving.knative.dev/services",
            ] {
                let prefix = format!("{root}/{resource}/");
                for rest in ["", "name", "events/a.b"] {
                    assert_eq!(escape(group(format!("{prefix}{rest}").as_bytes())), prefix);
                }
            }
        }
        assert_eq!(group(b"/hosts/10.0.0.1/ports/80"), b"/hosts/");
    }

    #[test]
    fn each_key_is_in_one_group_at_most() {
        for (key, expected) in [
            ("/registry/pods/shop/a", "pods"),
            ("/registry/services/specs/shop/a", "services"),
            (
                "/registry/cert-manager.io/orders/shop/a",
                "orders.cert-manager.io",
            ),
            ("/apisix/routes/1", "/apisix/"),
            ("service/db/leader", "service/"),
            ("/flat", ""),
        ] {
            let groups = of(key.as_bytes()).filter(|prefix| is_group(prefix));
            let names: String = groups
                .map(|it| resource(it).unwrap_or(escape(it)))
                .collect();
            assert_eq!(names, expected);
            assert_eq!(is_group(group(key.as_bytes())), !expected.is_empty());
        }
    }

    #[test]
    fn a_range_covers_its_prefix() {
        assert_eq!(range_of(b""), (vec![0], vec![0]));
        assert_eq!(range_of(b"a\xff").1, b"b");
        assert_eq!(range_of(b"\xff").1, [0]);
    }
}
