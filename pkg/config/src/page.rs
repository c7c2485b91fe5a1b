//! The settings of the web page: `server.allowed_frame_origins` and `server.trace_url`.

use http::Uri;
use serde_json::Value;
use tailwater_yaml::Yaml;

use super::formats::{Text, ValueFormat};
use super::loader::Loader;
use super::origins::Origins;
use super::relocation::StoredData;
use super::variables::Environment;
use super::{ConfigErrors, ServerConfig};

const VARIABLES: [&str; 2] = ["TAILWATER_SERVER_ALLOWED_FRAME_ORIGINS", "TAILWATER_SERVER_TRACE_URL"];

impl ServerConfig {
    /// Takes the settings of the web page from `environment`, for commands that have no
    /// configuration file.
    ///
    /// # Errors
    /// An invalid value.
    pub fn load_page_settings(
        &mut self,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(), ConfigErrors> {
        let environment: Environment =
            environment.into_iter().filter(|(name, _)| VARIABLES.contains(&name.as_str())).collect();

        let mut loader = Loader::default();
        loader.environment(&environment);
        let loaded = loader.finish(&environment, |_| StoredData::default())?.config.server;

        self.allowed_frame_origins = loaded.allowed_frame_origins;
        self.trace_url = loaded.trace_url;
        Ok(())
    }
}

/// Value format of origins that a content security policy can name.
pub(super) struct FrameOrigins;

impl ValueFormat for FrameOrigins {
    type Value = Vec<String>;

    fn parse(node: &Yaml) -> Result<Vec<String>, String> {
        const ALLOWED: &str = "SCHEME://HOST or SCHEME://HOST:PORT with a name or an IPv4 address, without a wildcard";
        let origins = Origins::parse(node).map_err(|why| why.replace(", or '*' for all", ""))?;

        let is_plain = |origin: &str| origin.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.:/".contains(&b));
        match origins.iter().find(|origin| !is_plain(origin)) {
            Some(origin) => Err(format!("{origin:?} cannot be allowed to frame the web UI; allowed: {ALLOWED}")),
            None => Ok(origins),
        }
    }

    fn to_json(value: &Vec<String>) -> Value {
        Origins::to_json(value)
    }
}

/// Value format of the address of a trace. Placeholders follow the host, so that no log line
/// chooses the site.
pub(super) struct TraceUrl;

impl ValueFormat for TraceUrl {
    type Value = String;

    fn parse(node: &Yaml) -> Result<String, String> {
        let template = Text::parse(node)?.trim().to_owned();
        if template.is_empty() {
            return Ok(template);
        }

        // The text is not repeated, because it may hold a password.
        check_trace_url(&template).map_err(|why| {
            format!("the address {why}; allowed: an address such as https://jaeger.example/trace/{{trace_id}}")
        })?;
        Ok(template)
    }

    fn to_json(value: &String) -> Value {
        Text::to_json(value)
    }
}

fn check_trace_url(template: &str) -> Result<(), &'static str> {
    let (scheme, rest) = template.split_once("://").unwrap_or_default();
    if !scheme.eq_ignore_ascii_case("http") && !scheme.eq_ignore_ascii_case("https") {
        return Err("does not begin with http:// or https://");
    }

    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    if authority.contains('@') {
        return Err("has a user or password, which every user of the web UI could read");
    }
    if authority.contains('{') {
        return Err("has a placeholder in its host");
    }
    if !format!("http://{authority}/").parse::<Uri>().is_ok_and(|uri| uri.host().is_some_and(|host| !host.is_empty())) {
        return Err("has no valid host");
    }

    if rest.contains(char::is_control) {
        return Err("has a line break or another control character");
    }
    if !rest.contains("{trace_id}") {
        return Err("lacks {trace_id}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::Config;

    fn error_of(key: &str, value: &str) -> String {
        Config::parse(&format!("server: {{{key}: '{value}'}}"), "test.yaml").unwrap_err().to_string()
    }

    #[test]
    fn trace_url_needs_a_fixed_web_host() {
        for (template, reason) in [
            ("javascript://a/{trace_id}", "does not begin with http"),
            ("/trace/{trace_id}", "does not begin with http"),
            ("https://{trace_id}.example/", "placeholder in its host"),
            ("https:///{trace_id}", "no valid host"),
            ("https://me:secret@a.example/{trace_id}", "user or password"),
            ("https://a.example/trace/{id}", "lacks {trace_id}"),
        ] {
            let error = error_of("trace_url", template);
            assert!(error.contains(reason) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn frame_origins_fit_into_a_policy() {
        for origin in ["*", "https://a.example;sandbox", "http://[::1]:3000", "https://*.example", "a.example"] {
            let error = error_of("allowed_frame_origins", origin);
            assert!(error.contains("allowed: SCHEME://HOST") && !error.contains("for all"), "{error}");
        }
    }

    #[test]
    fn commands_take_only_page_variables() {
        let template = r#"https://grafana.example/explore?left={"query":"{trace_id}"}"#;
        let environment = [
            ("TAILWATER_SERVER_TRACE_URL", template),
            ("TAILWATER_SERVER_ALLOWED_FRAME_ORIGINS", "https://A.example:443, http://localhost:8080"),
            ("TAILWATER_SERVER_HTTP_LISTEN_PORT", "no port"),
        ];

        let mut server = Config::default().server;
        server.load_page_settings(environment.map(|(name, value)| (name.to_owned(), value.to_owned()))).unwrap();

        assert_eq!(server.trace_url, template);
        assert_eq!(server.allowed_frame_origins, ["https://a.example", "http://localhost:8080"]);
    }
}
