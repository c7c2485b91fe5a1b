//! The settings of one client, merged from the environment and the configuration.
//!
//! Invariant: no value has white space at its ends. Secrets of Kubernetes often end with a newline,
//! and `object_store` panics if a header or a URL has one.

use std::path::{Path, PathBuf};
use std::str::FromStr;

use tailwater_private::url::{HIDDEN, hide_secrets};

use crate::paths::{describe_content, is_content};
use crate::{BackendOption, BucketOptions, Error, Network, Secret};

/// The origin of settings that [`BucketOptions`] have.
pub(crate) const CONFIGURATION: &str = "the configuration";

/// Variables with their trimmed values.
pub(crate) struct Environment(Vec<(String, String)>);

impl Environment {
    pub(crate) fn of_process() -> Self {
        let variables = std::env::vars_os();
        Self(
            variables
                .filter_map(|(name, value)| Some((name.into_string().ok()?, trim(value.to_str()?).to_owned())))
                .collect(),
        )
    }

    #[cfg(test)]
    pub(crate) fn new(variables: &[(&str, &str)]) -> Self {
        Self(variables.iter().map(|(name, value)| ((*name).to_owned(), trim(value).to_owned())).collect())
    }

    /// The value of a variable. An empty one counts as unset.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, value)| known == name && !value.is_empty()).map(|(_, value)| value.as_str())
    }

    /// Returns true if a variable is set, even to nothing.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(known, _)| known == name)
    }

    /// A path below the user's home.
    pub(crate) fn in_home(&self, path: &str) -> Option<PathBuf> {
        self.get("HOME").map(|home| Path::new(home).join(path))
    }
}

/// Removes white space and byte order marks from both ends.
pub(crate) fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}')
}

/// Returns true for the texts that `object_store` reads as true.
pub(crate) fn is_true(text: &str) -> bool {
    ["1", "true", "on", "yes", "y"].iter().any(|word| text.eq_ignore_ascii_case(word))
}

struct Setting {
    /// The name that `object_store` gives the key, whichever of its aliases has set it.
    key: String,
    value: String,
    /// The variable or file that has the value.
    origin: String,
}

/// Values for the keys of one provider in `object_store`.
#[derive(Default)]
pub(crate) struct Settings(Vec<Setting>);

impl Settings {
    /// Reads the variables with `prefix` that are keys of type `K`, and then the options that all
    /// providers have.
    pub(crate) fn read<K: FromStr + AsRef<str>>(
        prefix: &str,
        environment: &Environment,
        options: &BucketOptions,
        network: &Network,
    ) -> Self {
        let mut settings = Self::default();
        for (name, value) in &environment.0 {
            if name.starts_with(prefix)
                && !value.is_empty()
                && let Ok(key) = name.to_ascii_lowercase().parse::<K>()
            {
                settings.set(key, value, name);
            }
        }

        for (option, Secret(value)) in &options.backend {
            if let Some(key) = option.key().and_then(|key| key.parse::<K>().ok()) {
                settings.set(key, value, CONFIGURATION);
            }
        }

        if let Some(is_allowed) = options.allow_http {
            settings.set("allow_http", &is_allowed.to_string(), CONFIGURATION);
        }
        if options.backend_option(BackendOption::Endpoint).is_some_and(|url| url.starts_with("http://")) {
            settings.set("allow_http", "true", CONFIGURATION);
        }
        if let Some(timeout) = network.connect_timeout {
            settings.set("connect_timeout", &format!("{}ms", timeout.as_millis().max(1)), CONFIGURATION);
        }
        settings.set("user_agent", concat!("tailwater/", env!("CARGO_PKG_VERSION")), CONFIGURATION);
        settings
    }

    fn find(&self, key: &str) -> Option<&Setting> {
        self.0.iter().find(|setting| setting.key == key)
    }

    pub(crate) fn get(&self, key: impl AsRef<str>) -> Option<&str> {
        self.find(key.as_ref()).map(|setting| setting.value.as_str())
    }

    pub(crate) fn origin(&self, key: impl AsRef<str>) -> Option<&str> {
        self.find(key.as_ref()).map(|setting| setting.origin.as_str())
    }

    pub(crate) fn has(&self, key: impl AsRef<str>) -> bool {
        self.get(key).is_some()
    }

    pub(crate) fn is_on(&self, key: impl AsRef<str>) -> bool {
        self.get(key).is_some_and(is_true)
    }

    pub(crate) fn set(&mut self, key: impl AsRef<str>, value: &str, origin: &str) {
        let key = key.as_ref();
        self.remove(key);
        self.0.push(Setting { key: key.to_owned(), value: trim(value).to_owned(), origin: origin.to_owned() });
    }

    pub(crate) fn remove(&mut self, key: impl AsRef<str>) {
        self.0.retain(|setting| setting.key != key.as_ref());
    }

    /// Replaces the values of these keys by [`HIDDEN`] if they are content instead of a path. It is
    /// only a warning, because the file may not be needed.
    pub(crate) fn hide_contents(&mut self, keys: &[impl AsRef<str>], warnings: &mut Vec<String>) {
        for setting in &mut self.0 {
            if keys.iter().any(|key| key.as_ref() == setting.key) && is_content(&setting.value) {
                setting.value = HIDDEN.to_owned();
                warnings.push(describe_content(&setting.origin));
            }
        }
    }

    /// Removes a proxy whose scheme the HTTP client rejects. It is only a warning, because released
    /// versions start with it.
    pub(crate) fn remove_unusable_proxy(&mut self, warnings: &mut Vec<String>) {
        const SCHEMES: [&str; 6] = ["http", "https", "socks4", "socks4a", "socks5", "socks5h"];

        if let Some(Setting { value, origin, .. }) = self.find("proxy_url")
            && let Some((scheme, _)) = value.split_once("://")
            && !SCHEMES.iter().any(|known| scheme.eq_ignore_ascii_case(known))
        {
            warnings.push(format!("the proxy of {origin} is not used; its URL must begin with http:// or https://"));
            self.remove("proxy_url");
        }
    }

    /// Passes all settings to a builder of `object_store`.
    ///
    /// # Errors
    /// A value that must be one line is not.
    pub(crate) fn apply<B, K>(&self, mut builder: B, with_config: fn(B, K, String) -> B) -> Result<B, Error>
    where
        K: FromStr<Err = object_store::Error>,
    {
        const DOCUMENTS: [&str; 3] = ["google_service_account_key", "proxy_ca_certificate", "proxy_excludes"];

        for Setting { key, value, origin } in &self.0 {
            if !DOCUMENTS.contains(&key.as_str()) && value.contains(char::is_control) {
                return Err(Error::Value(format!(
                    "{origin} has a line break or another control character within the value of {key}; remove it"
                )));
            }
            builder = with_config(builder, key.parse()?, value.clone());
        }
        Ok(builder)
    }

    /// Refuses an endpoint for which every request would fail.
    pub(crate) fn check_endpoint(&self, endpoint: Option<&str>) -> Result<(), Error> {
        let Some(endpoint) = endpoint else { return Ok(()) };

        let reason = if !endpoint.starts_with("http://") && !endpoint.starts_with("https://") {
            "has to begin with https:// or http://"
        } else if !is_url(endpoint) {
            "is no valid URL"
        } else if endpoint.starts_with("http://") && !self.is_on("allow_http") {
            "is without TLS; if that is meant, set storage.s3.allow_http: true, or AWS_ALLOW_HTTP=true \
             (GOOGLE_ALLOW_HTTP, AZURE_ALLOW_HTTP)"
        } else {
            return Ok(());
        };
        Err(Error::Client(format!("the endpoint {} {reason}", hide_secrets(endpoint).escape_debug())))
    }
}

/// Returns true if both parsers that a request passes accept the URL.
pub(crate) fn is_url(text: &str) -> bool {
    text.parse::<http::Uri>().is_ok() && reqwest::Url::parse(text).is_ok()
}
