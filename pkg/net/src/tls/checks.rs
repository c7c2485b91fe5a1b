//! Rules that hold for any bytes as certificates. The fuzz target and a unit test run them.

use std::time::Duration;

use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use super::verifier::Verifier;

const HOST: &str = "logs.example";

/// A time in 2030, at which the certificates of the corpus are valid.
const NOW: Duration = Duration::from_secs(1_900_000_000);

/// A time after 9999, the last year that a certificate can name.
const AFTER_ALL_DATES: Duration = Duration::from_secs(1 << 38);

/// Judges a server's certificate under an issuer, and returns true if it is accepted.
///
/// `data` has the length of the server's certificate in two bytes, that certificate, and the
/// issuer's.
///
/// # Panics
/// If a certificate is accepted against the invariants of the verifier.
pub fn certificates(data: &[u8]) -> bool {
    let Some((length, rest)) = data.split_first_chunk() else { return false };
    let Some((own, issuer)) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length))) else { return false };

    // A trusted certificate needs no valid signature, so its changed fields reach the rules.
    if is_accepted(own, own, HOST, NOW) {
        assert!(!is_accepted(own, own, HOST, AFTER_ALL_DATES), "an expired certificate is accepted");

        let names_other_host = own.windows(4).any(|word| word.eq_ignore_ascii_case(b"test"));
        assert!(names_other_host || !is_accepted(own, own, "other.test", NOW), "another host is accepted");
    }

    if own == issuer || !is_accepted(own, issuer, HOST, NOW) {
        return false;
    }

    let mut forged = own.to_vec();
    if let Some(signature_end) = forged.last_mut() {
        *signature_end ^= 1;
    }
    assert!(forged == issuer || !is_accepted(&forged, issuer, HOST, NOW), "a wrong signature is accepted");
    true
}

fn is_accepted(own: &[u8], trusted: &[u8], host: &str, time: Duration) -> bool {
    let Some(verifier) = Verifier::with_named(vec![CertificateDer::from(trusted.to_vec())]) else { return false };
    let name = ServerName::try_from(host).expect("the hosts of these checks are valid");

    let verdict = verifier.verify_server_cert(&own.into(), &[], &name, &[], UnixTime::since_unix_epoch(time));
    verdict.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corpus_is_accepted_and_damage_breaks_no_rule() {
        let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/corpus/certificates");

        for name in ["alternative-names", "version-1", "name-constraints"] {
            let data = std::fs::read(format!("{corpus}/{name}")).unwrap();
            assert!(certificates(&data), "{name}");

            for offset in (0..data.len()).step_by(37) {
                let mut damaged = data.clone();
                damaged[offset] ^= 0x10;
                certificates(&damaged);
            }
        }
    }
}
