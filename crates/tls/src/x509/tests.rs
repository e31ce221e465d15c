//! Verifies chains that each break one rule.

use super::{Certificate, Purpose, VerifyError, VerifyOptions, verify};
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, date_time_ymd,
};
use rustls::crypto::aws_lc_rs::default_provider;

/// A time in 2025.
const NOW: i64 = 1_750_000_000;

type Change = fn(&mut CertificateParams);

const UNCHANGED: Change = |_| {};

fn params(name: &str, is_authority: bool) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    if is_authority {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    }
    params
}

/// Adds the extension 2.5.29.`number`.
fn extend(params: &mut CertificateParams, number: u64, is_critical: bool, value: &[u8]) {
    let mut extension = CustomExtension::from_oid_content(&[2, 5, 29, number], value.to_vec());
    extension.set_criticality(is_critical);
    params.custom_extensions.push(extension);
}

fn named(params: &mut CertificateParams, name: &str) {
    let names = CertificateParams::new(vec![name.to_owned()]).unwrap();
    params.subject_alt_names = names.subject_alt_names;
}

/// Builds and verifies a chain of a root, an intermediate CA and a leaf. The three `Change`
/// functions adjust the parameters of these certificates, in that order.
fn outcome([root, intermediates, leaf]: [Change; 3], purpose: Purpose) -> Result<(), VerifyError> {
    let made = |name, is_authority, change: Change| {
        let mut params = params(name, is_authority);
        change(&mut params);
        params
    };
    let keys = [(); 3].map(|()| KeyPair::generate().unwrap());
    let root = made("root", true, root);
    let intermediates = made("between", true, intermediates);
    let trusted = root.self_signed(&keys[0]).unwrap();
    let root = Issuer::from_params(&root, &keys[0]);
    let middle = intermediates.signed_by(&keys[1], &root).unwrap();
    let intermediates = Issuer::from_params(&intermediates, &keys[1]);
    let leaf = made("leaf", false, leaf)
        .signed_by(&keys[2], &intermediates)
        .unwrap();
    let read = |certificate| Certificate::read(certificate).unwrap();
    let options = VerifyOptions {
        roots: &[read(trusted.der())],
        intermediates: &[read(middle.der())],
        purpose,
        now: NOW,
        algorithms: &default_provider().signature_verification_algorithms,
    };
    verify(&read(leaf.der()), &options)
}

/// `anyPolicy`.
const POLICIES: &[u8] = &[0x30, 8, 0x30, 6, 6, 4, 0x55, 0x1d, 0x20, 0];
/// requireExplicitPolicy: 0.
const EXPLICIT: &[u8] = &[0x30, 3, 0x80, 1, 0];
/// An empty constraint for directory names.
const DIRECTORY: &[u8] = &[0x30, 8, 0xa0, 6, 0x30, 4, 0xa4, 2, 0x30, 0];
/// A constraint that permits `example`.
const EXAMPLE: &[u8] = b"\x30\x0d\xa0\x0b\x30\x09\x82\x07example";
/// A constraint that excludes 10.0.0.0/8.
const TEN: &[u8] = &[
    0x30, 14, 0xa1, 12, 0x30, 10, 0x87, 8, 10, 0, 0, 0, 0xff, 0, 0, 0,
];

/// Test cases. Each has a description, three changes (to the root, the intermediate CA and the
/// leaf), and the expected result for a client certificate.
const RULES: [(&str, [Change; 3], Result<(), VerifyError>); 23] = [
    ("plain", [UNCHANGED; 3], Ok(())),
    (
        "inhibitAnyPolicy",
        [
            UNCHANGED,
            |one| extend(one, 54, true, &[2, 1, 0]),
            UNCHANGED,
        ],
        Ok(()),
    ),
    (
        "a policy is required but missing",
        [UNCHANGED, |one| extend(one, 36, true, EXPLICIT), UNCHANGED],
        Err(VerifyError::Policy),
    ),
    (
        "a policy is required and present",
        [
            UNCHANGED,
            |one| {
                extend(one, 36, true, EXPLICIT);
                extend(one, 32, true, POLICIES);
            },
            |one| extend(one, 32, true, POLICIES),
        ],
        Ok(()),
    ),
    (
        "a leaf with policies",
        [UNCHANGED, UNCHANGED, |one| extend(one, 32, true, POLICIES)],
        Ok(()),
    ),
    (
        "a directory name constraint",
        [
            UNCHANGED,
            |one| extend(one, 30, false, DIRECTORY),
            UNCHANGED,
        ],
        Ok(()),
    ),
    (
        "a critical directory name constraint",
        [UNCHANGED, |one| extend(one, 30, true, DIRECTORY), UNCHANGED],
        Err(VerifyError::Authority),
    ),
    (
        "an authority as a leaf",
        [UNCHANGED, UNCHANGED, |one| {
            one.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)
        }],
        Ok(()),
    ),
    (
        "an issuer that is not a CA",
        [UNCHANGED, |one| one.is_ca = IsCa::ExplicitNoCa, UNCHANGED],
        Err(VerifyError::Authority),
    ),
    (
        "an issuer without basic constraints",
        [UNCHANGED, |one| one.is_ca = IsCa::NoCa, UNCHANGED],
        Err(VerifyError::Authority),
    ),
    (
        "a path length limit that is exceeded",
        [
            |one| one.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)),
            UNCHANGED,
            UNCHANGED,
        ],
        Err(VerifyError::Authority),
    ),
    (
        "a path length limit that is met",
        [
            |one| one.is_ca = IsCa::Ca(BasicConstraints::Constrained(1)),
            UNCHANGED,
            UNCHANGED,
        ],
        Ok(()),
    ),
    (
        "an authority for servers",
        [
            UNCHANGED,
            |one| one.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth],
            UNCHANGED,
        ],
        Err(VerifyError::Purpose),
    ),
    (
        "a root for servers",
        [
            |one| one.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth],
            UNCHANGED,
            UNCHANGED,
        ],
        Err(VerifyError::Purpose),
    ),
    (
        "a key that may not sign",
        [
            UNCHANGED,
            |one| one.key_usages = vec![KeyUsagePurpose::DigitalSignature],
            UNCHANGED,
        ],
        Err(VerifyError::Authority),
    ),
    (
        "an unknown critical extension",
        [UNCHANGED, UNCHANGED, |one| extend(one, 99, true, &[5, 0])],
        Err(VerifyError::Extension),
    ),
    (
        "an unknown extension",
        [UNCHANGED, UNCHANGED, |one| extend(one, 99, false, &[5, 0])],
        Ok(()),
    ),
    (
        "an expired authority",
        [
            UNCHANGED,
            |one| one.not_after = date_time_ymd(2020, 1, 1),
            UNCHANGED,
        ],
        Err(VerifyError::Authority),
    ),
    (
        "an expired root",
        [
            |one| one.not_after = date_time_ymd(2020, 1, 1),
            UNCHANGED,
            UNCHANGED,
        ],
        Err(VerifyError::Authority),
    ),
    (
        "a permitted name",
        [
            UNCHANGED,
            |one| extend(one, 30, true, EXAMPLE),
            |one| named(one, "a.example"),
        ],
        Ok(()),
    ),
    (
        "another name",
        [
            UNCHANGED,
            |one| extend(one, 30, true, EXAMPLE),
            |one| named(one, "a.test"),
        ],
        Err(VerifyError::Names),
    ),
    (
        "an excluded address",
        [
            |one| extend(one, 30, true, TEN),
            UNCHANGED,
            |one| named(one, "10.1.1.1"),
        ],
        Err(VerifyError::Names),
    ),
    (
        "another address",
        [
            |one| extend(one, 30, true, TEN),
            UNCHANGED,
            |one| named(one, "11.1.1.1"),
        ],
        Ok(()),
    ),
];

#[test]
fn chains_are_verified_as_in_go() {
    for (name, changes, expected) in RULES {
        assert_eq!(outcome(changes, Purpose::Client), expected, "{name}");
    }
}

#[test]
fn chain_search_ends_on_cross_signed_loops() {
    let (one, other) = (params("one", true), params("other", true));
    let keys = [(); 3].map(|()| KeyPair::generate().unwrap());
    let issuers = [
        Issuer::from_params(&one, &keys[0]),
        Issuer::from_params(&other, &keys[1]),
    ];
    // The two CAs have signed each other. CA `one` has signed `other` many times, each time with a
    // different serial number.
    let mut intermediates = vec![one.signed_by(&keys[0], &issuers[1]).unwrap()];
    for serial in 1..200_u64 {
        let mut other = other.clone();
        other.serial_number = Some(serial.into());
        intermediates.push(other.signed_by(&keys[1], &issuers[0]).unwrap());
    }
    let intermediates: Vec<_> = intermediates
        .iter()
        .map(|one| Certificate::read(one.der()).unwrap())
        .collect();
    let leaf = params("leaf", false)
        .signed_by(&keys[2], &issuers[0])
        .unwrap();
    let options = VerifyOptions {
        roots: &[],
        intermediates: &intermediates,
        purpose: Purpose::Client,
        now: NOW,
        algorithms: &default_provider().signature_verification_algorithms,
    };
    let leaf = Certificate::read(leaf.der()).unwrap();
    assert_eq!(verify(&leaf, &options), Err(VerifyError::Unknown));
}

#[test]
fn certificates_that_go_cannot_parse_are_refused() {
    let key = KeyPair::generate().unwrap();
    let read = |change: Change| {
        let mut params = params("a", false);
        change(&mut params);
        let certificate = params.self_signed(&key).unwrap();
        Certificate::read(certificate.der()).map(drop)
    };
    assert_eq!(read(UNCHANGED), Ok(()));
    let malformed = Err("malformed extensions");
    assert_eq!(read(|one| extend(one, 14, true, &[4, 1, 1])), malformed);
    assert_eq!(read(|one| extend(one, 32, false, &[5, 0])), malformed);
    let twice: Change = |one| {
        extend(one, 99, false, &[5, 0]);
        extend(one, 99, false, &[5, 0]);
    };
    assert_eq!(read(twice), malformed);
    let certificate = params("a", false).self_signed(&key).unwrap();
    let der = certificate.der();
    for end in 0..der.len() {
        assert!(Certificate::read(&der[..end]).is_err(), "{end}");
    }
    let longer = [der, &[0][..]].concat();
    assert_eq!(Certificate::read(&longer).map(drop), Err("trailing data"));
}
