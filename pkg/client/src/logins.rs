//! The tokens of `tailwater login`: one private file for each server, with nothing but the token.
//!
//! Invariant: a token goes only to the scheme, host, port and path for which it was saved.

use std::path::PathBuf;
use std::{fs, io};

use tailwater_model::Digest;

use crate::Endpoint;

/// Longest part of a file's name that shows the server to people.
const MAX_HOST_CHARS: usize = 100;

/// The folder with a user's tokens.
#[derive(Clone, Debug)]
pub struct Logins {
    folder: PathBuf,
}

impl Logins {
    /// The tokens in a folder, which need not exist.
    #[must_use]
    pub fn at(folder: PathBuf) -> Self {
        Self { folder }
    }

    /// The file for a server's token.
    #[must_use]
    pub fn path_of(&self, server: &Endpoint) -> PathBuf {
        let (host, port) = server.host_and_port();
        let host = host.to_ascii_lowercase();
        let url = server.url().replacen(server.host_and_port().0, &host, 1);

        let readable = host.replace(|c: char| !c.is_ascii_alphanumeric() && c != '.' && c != '-', "_");
        self.folder.join(format!("{readable:.MAX_HOST_CHARS$}-{port}-{:.16}", Digest::of(url.as_bytes()).hex()))
    }

    /// Saves a server's token, and returns its file.
    pub fn save(&self, server: &Endpoint, token: &str) -> io::Result<PathBuf> {
        let path = self.path_of(server);
        tailwater_private::files::replace_secret(&path, format!("{token}\n").as_bytes())?;
        Ok(path)
    }

    /// Removes a server's token, and returns it if there was one.
    pub fn take(&self, server: &Endpoint) -> io::Result<Option<String>> {
        let path = self.path_of(server);
        let token = match fs::read(&path) {
            Ok(bytes) => String::from_utf8_lossy(&bytes).trim().to_owned(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };

        fs::remove_file(path)?;
        Ok(Some(token))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use hyper::Method;

    use super::*;
    use crate::{EndpointOptions, TlsOptions};

    fn options(addr: &str, logins: &Logins) -> EndpointOptions {
        let tls = TlsOptions { skips_verification: true, ..TlsOptions::default() };
        EndpointOptions { addr: Some(addr.into()), logins: Some(logins.clone()), tls, ..EndpointOptions::default() }
    }

    fn authorization(options: &EndpointOptions) -> Option<String> {
        let request = options.endpoint().unwrap().request(Method::GET, "/", [], Bytes::new()).unwrap();
        request.headers().get("authorization").map(|value| value.to_str().unwrap().to_owned())
    }

    #[test]
    fn token_goes_only_to_its_server() {
        let folder = tempfile::tempdir().unwrap();
        let logins = Logins::at(folder.path().join("logins"));
        let server = options("https://logs.example/a", &logins).endpoint().unwrap();
        logins.save(&server, "t").unwrap();

        for same in ["https://logs.example/a", "https://LOGS.example:443/a/"] {
            assert_eq!(authorization(&options(same, &logins)).as_deref(), Some("Bearer t"), "{same}");
        }
        for other in ["http://logs.example:443/a", "https://logs.example:8443/a", "https://logs.example/A"] {
            assert_eq!(authorization(&options(other, &logins)), None, "{other}");
        }

        let given =
            EndpointOptions { bearer_token: Some("given".into()), ..options("https://logs.example/a", &logins) };
        assert_eq!(authorization(&given).as_deref(), Some("Bearer given"));

        assert_eq!(logins.take(&server).unwrap().as_deref(), Some("t"));
        assert_eq!(logins.take(&server).unwrap(), None);
    }
}
