//! The key exchange groups. They match the groups that Go supports, and therefore those of etcd.

use aws_lc_rs::{agreement, rand::SystemRandom};
use rustls::{
    Error, NamedGroup, PeerMisbehaved,
    crypto::{ActiveKeyExchange, SharedSecret, SupportedKxGroup, aws_lc_rs::kx_group},
    ffdhe_groups::FfdheGroup,
};

/// Groups for which nearly every client sends a key share in its first message. If a client
/// supports one of them, the `FALLBACK` groups are disabled for it. Otherwise rustls would choose
/// P-384, a fallback group, over most of the groups listed here. P-384 takes three times as much
/// CPU time and needs an extra round trip.
pub const PREFERRED: [&dyn SupportedKxGroup; 3] = [
    kx_group::X25519MLKEM768,
    kx_group::X25519,
    kx_group::SECP256R1,
];

/// Groups for clients that support none of [`PREFERRED`].
pub const FALLBACK: [&dyn SupportedKxGroup; 4] = [
    kx_group::SECP256R1MLKEM768,
    kx_group::SECP384R1MLKEM1024,
    kx_group::SECP384R1,
    &P521,
];

/// Whether a client that offers these groups supports one of [`PREFERRED`].
pub fn has_preferred(offered: &[NamedGroup]) -> bool {
    PREFERRED
        .iter()
        .any(|group| offered.contains(&group.name()))
}

/// P-521, the only group that Go supports and rustls lacks.
#[derive(Debug)]
struct P521;

/// An ephemeral key.
struct P521Key {
    private: agreement::EphemeralPrivateKey,
    public: agreement::PublicKey,
}

/// First byte of an uncompressed point, the only format that TLS allows.
const UNCOMPRESSED: u8 = 4;

fn no_random_bytes<E>(_: E) -> Error {
    Error::FailedToGetRandomBytes
}

impl SupportedKxGroup for P521 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let random = SystemRandom::new();
        let private = agreement::EphemeralPrivateKey::generate(&agreement::ECDH_P521, &random);
        let private = private.map_err(no_random_bytes)?;
        let public = private.compute_public_key().map_err(no_random_bytes)?;
        Ok(Box::new(P521Key { private, public }))
    }

    fn ffdhe_group(&self) -> Option<FfdheGroup<'static>> {
        None
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

impl ActiveKeyExchange for P521Key {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        let refused = Error::from(PeerMisbehaved::InvalidKeyShare);
        if peer.first() != Some(&UNCOMPRESSED) {
            return Err(refused);
        }
        let peer = agreement::UnparsedPublicKey::new(&agreement::ECDH_P521, peer);
        let secret = |secret: &[u8]| Ok(SharedSecret::from(secret));
        agreement::agree_ephemeral(self.private, peer, refused, secret)
    }

    fn ffdhe_group(&self) -> Option<FfdheGroup<'static>> {
        None
    }

    fn pub_key(&self) -> &[u8] {
        self.public.as_ref()
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preferred_group_is_recognized() {
        assert!(has_preferred(&[NamedGroup::secp384r1, NamedGroup::X25519]));
        assert!(!has_preferred(&[NamedGroup::secp384r1]));
    }

    #[test]
    fn both_ends_agree_on_a_secret() {
        let (one, other) = (P521.start().unwrap(), P521.start().unwrap());
        let keys = [one.pub_key().to_vec(), other.pub_key().to_vec()];
        let one = one.complete(&keys[1]).unwrap();
        let other = other.complete(&keys[0]).unwrap();
        assert_eq!(one.secret_bytes(), other.secret_bytes());
        for bad in [&[][..], &[4; 133], &keys[0][1..]] {
            assert!(P521.start().unwrap().complete(bad).is_err());
        }
    }
}
