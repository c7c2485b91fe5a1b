//! A proxy that gives the mock cluster what it lacks: TLS with client certificates, and SASL.

use std::io;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::Path;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ring::{digest, hmac, pbkdf2};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

pub(crate) const USER: &str = "ann";
pub(crate) const PASSWORD: &str = "hunter2";

const SASL_HANDSHAKE: i16 = 17;
const API_VERSIONS: i16 = 18;
const SASL_AUTHENTICATE: i16 = 36;
const AUTHENTICATION_FAILED: i16 = 58;
const SALT: &[u8] = b"salt";
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).unwrap();

/// Listens in front of a cluster of one broker, with the certificates of `folder`.
pub(crate) async fn start(broker: SocketAddr, folder: &Path) -> SocketAddr {
    let certificate = |name| CertificateDer::from_pem_file(folder.join(name)).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(certificate("ca.pem")).unwrap();
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), tailwater_net::tls::provider());
    let config = ServerConfig::builder_with_provider(tailwater_net::tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(
            vec![certificate("server.pem")],
            PrivateKeyDer::from_pem_file(folder.join("server.key")).unwrap(),
        );
    let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let accepted = acceptor.accept(socket);
            tokio::spawn(async move { relay(accepted.await?, broker, own).await });
        }
    });
    own
}

async fn read_frame(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; socket.read_u32().await? as usize];
    socket.read_exact(&mut frame).await?;
    Ok(frame)
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

async fn relay(mut client: impl AsyncRead + AsyncWrite + Unpin, broker: SocketAddr, own: SocketAddr) -> io::Result<()> {
    let mut upstream = TcpStream::connect(broker).await?;
    let mut login = Login::default();

    loop {
        let request = read_frame(&mut client).await?;
        let number = |at: usize| i16::from_be_bytes([request[at], request[at + 1]]);
        let correlation = &request[4..8];
        let body = &request[10 + number(8) as usize..];

        let response = match number(0) {
            SASL_HANDSHAKE => {
                login.mechanism = String::from_utf8_lossy(&body[2..]).into_owned();
                [correlation, &[0, 0, 0, 0, 0, 1], body].concat()
            }
            SASL_AUTHENTICATE => {
                let answer = login.step(str::from_utf8(&body[4..]).unwrap());
                let code = if answer.is_some() { 0 } else { AUTHENTICATION_FAILED };
                let reason: &[u8] = if answer.is_some() { b"\0\0" } else { b"\0\x0ewrong password" };
                [correlation, &code.to_be_bytes(), reason, &with_length(answer.unwrap_or_default().as_bytes())].concat()
            }
            API_VERSIONS => {
                upstream.write_all(&with_length(&request)).await?;
                offer_sasl(read_frame(&mut upstream).await?, number(2))
            }
            _ if login.is_done => {
                upstream.write_all(&with_length(&request)).await?;
                readdress(read_frame(&mut upstream).await?, broker, own)
            }
            _ => return Ok(()),
        };

        client.write_all(&with_length(&response)).await?;
        client.flush().await?;
    }
}

/// Adds the requests of SASL to the list of those that the broker knows.
fn offer_sasl(mut response: Vec<u8>, version: i16) -> Vec<u8> {
    let is_refusal = response[4..6] != [0, 0];
    if is_refusal {
        return response;
    }

    // From version 3 on, the count has one byte instead of four, and each item ends in a zero.
    let (items, tags): (usize, &[u8]) = if version >= 3 { (7, &[0]) } else { (10, &[]) };
    response[items - 1] += 2;
    let added =
        [&[0, SASL_HANDSHAKE as u8, 0, 0, 0, 1], tags, &[0, SASL_AUTHENTICATE as u8, 0, 0, 0, 0], tags].concat();
    response.splice(items..items, added);
    response
}

/// Replaces the broker's address in a response, so that the client keeps to the proxy.
fn readdress(mut response: Vec<u8>, broker: SocketAddr, own: SocketAddr) -> Vec<u8> {
    let encode = |address: SocketAddr| [&b"127.0.0.1"[..], &u32::from(address.port()).to_be_bytes()].concat();
    let old = encode(broker);
    while let Some(at) = response.windows(old.len()).position(|window| window == old) {
        response[at..at + old.len()].copy_from_slice(&encode(own));
    }
    response
}

/// The server's side of PLAIN (RFC 4616) and SCRAM (RFC 5802).
#[derive(Default)]
struct Login {
    mechanism: String,
    /// The first messages of both sides.
    transcript: String,
    is_done: bool,
}

impl Login {
    /// The answer to a message. `None` refuses it.
    fn step(&mut self, message: &str) -> Option<String> {
        if self.mechanism == "PLAIN" {
            self.is_done = message == format!("\0{USER}\0{PASSWORD}");
            return self.is_done.then(String::new);
        }

        if let Some(bare) = message.strip_prefix("n,,") {
            let nonce = bare.strip_prefix(&format!("n={USER},r="))?;
            let challenge = format!("r={nonce}server,s={},i={ITERATIONS}", BASE64_STANDARD.encode(SALT));
            self.transcript = format!("{bare},{challenge}");
            return Some(challenge);
        }

        let (derivation, algorithm) = match self.mechanism.as_str() {
            "SCRAM-SHA-256" => (pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256),
            "SCRAM-SHA-512" => (pbkdf2::PBKDF2_HMAC_SHA512, hmac::HMAC_SHA512),
            _ => return None,
        };
        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(algorithm, key), text.as_bytes());
        let mut salted = vec![0; algorithm.digest_algorithm().output_len()];
        pbkdf2::derive(derivation, ITERATIONS, SALT, PASSWORD.as_bytes(), &mut salted);

        let (without_proof, proof) = message.rsplit_once(",p=")?;
        let transcript = format!("{},{without_proof}", self.transcript);
        let key = sign(&salted, "Client Key");
        let signature = sign(digest::digest(algorithm.digest_algorithm(), key.as_ref()).as_ref(), &transcript);
        let expected: Vec<_> = key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();

        self.is_done = proof == BASE64_STANDARD.encode(expected);
        let own = sign(sign(&salted, "Server Key").as_ref(), &transcript);
        self.is_done.then(|| format!("v={}", BASE64_STANDARD.encode(own)))
    }
}
