//! Authentication of gossip datagrams with the cluster's shared secret.
//!
//! Layout: `TWG1`, fragment (1 byte), message ID (8), HMAC-SHA256 (32), payload. The HMAC covers
//! the cluster ID, the fragment, the message ID and the payload. A message that exceeds one
//! datagram is sent in two fragments with the same ID. Without the secret, an attacker can read,
//! withhold and replay messages, but not create or modify them.

use ring::hmac;

/// First bytes of an authenticated datagram.
const MAGIC: [u8; 4] = *b"TWG1";

/// Size of everything before the payload.
pub(super) const HEADER_BYTES: usize = MAGIC.len() + 1 + 8 + 32;

/// Maximum size of a UDP datagram over IPv4.
pub(super) const MAX_DATAGRAM_BYTES: usize = 65_507;

/// Secret that all nodes of a cluster share.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Vec<u8>);

impl Secret {
    /// Minimum length in bytes.
    pub const MIN_BYTES: usize = 8;

    /// Creates a secret, or returns `None` if it has fewer than [`Secret::MIN_BYTES`] bytes.
    #[must_use]
    pub fn new(secret: impl Into<Vec<u8>>) -> Option<Self> {
        Some(secret.into()).filter(|secret| secret.len() >= Self::MIN_BYTES).map(Self)
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

/// Part of a message that a datagram contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fragment {
    Whole = 0,
    First = 1,
    Second = 2,
}

/// Reason why a datagram was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AuthError {
    Malformed,
    Forged,
}

/// Signs and verifies the datagrams of one cluster.
pub(super) struct MessageAuth {
    key: hmac::Key,
    cluster: String,
}

impl MessageAuth {
    pub(super) fn new(secret: &Secret, cluster: &str) -> Self {
        Self { key: hmac::Key::new(hmac::HMAC_SHA256, &secret.0), cluster: cluster.to_owned() }
    }

    /// Returns the input of the HMAC.
    fn hmac_input(&self, parts: [&[u8]; 2]) -> Vec<u8> {
        let mut input = Vec::with_capacity(32 + self.cluster.len() + parts[0].len() + parts[1].len());
        input.extend_from_slice(b"tailwater gossip 1");
        input.extend_from_slice(&(self.cluster.len() as u64).to_le_bytes());
        input.extend_from_slice(self.cluster.as_bytes());
        input.extend_from_slice(parts[0]);
        input.extend_from_slice(parts[1]);
        input
    }

    /// Returns the datagrams of a message: one, or two for a long message. Returns none if the
    /// message exceeds two datagrams.
    pub(super) fn sign(&self, message: &[u8], id: u64) -> Vec<Vec<u8>> {
        const MAX_PAYLOAD_BYTES: usize = MAX_DATAGRAM_BYTES - HEADER_BYTES;
        if message.len() <= MAX_PAYLOAD_BYTES {
            return vec![self.datagram(Fragment::Whole, id, message)];
        }
        match message.split_at(MAX_PAYLOAD_BYTES) {
            (first, second) if second.len() <= MAX_PAYLOAD_BYTES => {
                vec![self.datagram(Fragment::First, id, first), self.datagram(Fragment::Second, id, second)]
            }
            _ => Vec::new(),
        }
    }

    fn datagram(&self, fragment: Fragment, id: u64, payload: &[u8]) -> Vec<u8> {
        let mut header = [0; 9];
        header[0] = fragment as u8;
        header[1..].copy_from_slice(&id.to_le_bytes());
        let mac = hmac::sign(&self.key, &self.hmac_input([&header, payload]));
        [&MAGIC, &header[..], mac.as_ref(), payload].concat()
    }

    /// Verifies a datagram. Returns its fragment number, message ID and payload.
    pub(super) fn verify<'a>(&self, datagram: &'a [u8]) -> Result<(Fragment, u64, &'a [u8]), AuthError> {
        let (magic, rest) = datagram.split_first_chunk::<4>().ok_or(AuthError::Malformed)?;
        let (header, rest) = rest.split_first_chunk::<9>().ok_or(AuthError::Malformed)?;
        let (mac, payload) = rest.split_first_chunk::<32>().ok_or(AuthError::Malformed)?;
        let fragment = match header[0] {
            _ if *magic != MAGIC => return Err(AuthError::Malformed),
            0 => Fragment::Whole,
            1 => Fragment::First,
            2 => Fragment::Second,
            _ => return Err(AuthError::Malformed),
        };
        hmac::verify(&self.key, &self.hmac_input([header, payload]), mac).map_err(|_| AuthError::Forged)?;
        let [_, id @ ..] = *header;
        Ok((fragment, u64::from_le_bytes(id), payload))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn auth(secret: &str, cluster: &str) -> MessageAuth {
        MessageAuth::new(&Secret::new(secret).unwrap(), cluster)
    }

    #[test]
    fn datagrams_need_the_secret_and_the_cluster() {
        let ours = auth("correct horse", "a");
        let datagram = ours.sign(b"hello", 7).remove(0);
        assert_eq!(ours.verify(&datagram), Ok((Fragment::Whole, 7, &b"hello"[..])));
        assert_eq!(auth("correct house", "a").verify(&datagram), Err(AuthError::Forged));
        assert_eq!(auth("correct horse", "b").verify(&datagram), Err(AuthError::Forged));
        assert_eq!(ours.verify(b"junk"), Err(AuthError::Malformed));
        for end in 0..datagram.len() {
            assert!(ours.verify(&datagram[..end]).is_err(), "cut at {end}");
        }
        for index in 0..datagram.len() {
            let mut changed = datagram.clone();
            changed[index] ^= 1;
            assert!(ours.verify(&changed).is_err(), "changed at {index}");
        }
    }

    #[test]
    fn secrets_are_long_enough_and_not_printed() {
        assert_eq!(Secret::new("short"), None);
        assert_eq!(format!("{:?}", Secret::new("long enough").unwrap()), "Secret");
    }

    proptest! {
        #[test]
        fn messages_of_any_length_round_trip(len in prop_oneof![0_usize..100, 65_000_usize..=MAX_DATAGRAM_BYTES], id: u64) {
            let auth = auth("correct horse", "a");
            let message = (0..251).collect::<Vec<u8>>().repeat(len / 251 + 1)[..len].to_vec();
            let mut whole = Vec::new();
            let datagrams = auth.sign(&message, id);
            prop_assert!((1..=2).contains(&datagrams.len()));
            for datagram in &datagrams {
                prop_assert!(datagram.len() <= MAX_DATAGRAM_BYTES);
                let (_, its, payload) = auth.verify(datagram).unwrap();
                prop_assert_eq!(its, id);
                whole.extend_from_slice(payload);
            }
            prop_assert_eq!(whole, message);
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = auth("correct horse", "a").verify(&bytes);
        }
    }
}
