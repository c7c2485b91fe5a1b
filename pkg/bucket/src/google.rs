//! Google Cloud Storage: its variables and files of credentials.

use std::path::PathBuf;
use std::sync::Arc;

use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey as Key};
use serde::Deserialize;
use tailwater_private::url::HIDDEN;

use crate::clients::Connector;
use crate::credentials::Source;
use crate::paths::describe_content;
use crate::settings::{CONFIGURATION, Environment, Settings};
use crate::trust::Trust;
use crate::{Bucket, BucketOptions, Error, Network};

/// The file that `gcloud auth application-default login` writes, below the user's home.
const DEFAULT_FILE: &str = ".config/gcloud/application_default_credentials.json";

pub(crate) fn open(
    url: &str,
    options: &BucketOptions,
    environment: &Environment,
    network: Network,
) -> Result<Bucket, Error> {
    let mut settings = Settings::read::<Key>("GOOGLE_", environment, options, &network);
    if let Some(path) = environment.get("SERVICE_ACCOUNT")
        && !settings.has(Key::ServiceAccount)
    {
        settings.set(Key::ServiceAccount, path, "SERVICE_ACCOUNT");
    }
    if let Some(endpoint) = options.backend_endpoint() {
        settings.set(Key::BaseUrl, endpoint, CONFIGURATION);
    }
    if !settings.has("allow_http") {
        settings.set("allow_http", "true", CONFIGURATION);
    }

    let mut warnings = Vec::new();
    settings.hide_contents(&[Key::ServiceAccount, Key::ApplicationCredentials], &mut warnings);
    settings.remove_unusable_proxy(&mut warnings);

    let builder = settings.apply(GoogleCloudStorageBuilder::new(), GoogleCloudStorageBuilder::with_config)?;
    let endpoint = settings.get(Key::BaseUrl);
    settings.check_endpoint(endpoint)?;

    let verifier = Trust::new("SSL_CERT_FILE").into_verifier(endpoint, &settings, environment, &mut warnings)?;
    // Bulk deletes use the JSON API, which not every endpoint has.
    let builder = builder
        .with_url(url)
        .with_disable_bulk_delete(true)
        .with_http_connector(Connector::new(verifier, &network))
        .with_retry(network.retry);

    let document = Document::find(&settings, environment);
    let plain = builder.clone().build().map_err(|error| match &document {
        Some(document) => document.explain(error),
        None => error.into(),
    })?;

    let source = source(&settings, environment, document);
    let builder = builder
        .with_credentials(source.explain(plain.credentials()))
        .with_signing_credentials(source.explain(plain.signing_credentials()));
    let store = Arc::new(builder.build()?);
    Ok(Bucket {
        parts: Arc::clone(&store) as _,
        signer: Some(Arc::clone(&store) as _),
        store,
        credentials: source.into_name(),
        warnings,
    })
}

fn source(settings: &Settings, environment: &Environment, document: Option<Document>) -> Source {
    if settings.is_on(Key::SkipSignature) {
        return Source::named("none, because of GOOGLE_SKIP_SIGNATURE");
    }
    if let Some(origin) = settings.origin(Key::BearerToken) {
        return Source::named(format!("the token in {origin}"));
    }
    if let Some(document) = document {
        return Source::named(document.name);
    }

    let host = environment.get("GCE_METADATA_HOST").or(environment.get("GCE_METADATA_ROOT"));
    Source::last_resort(
        format!("the metadata service at {}", host.unwrap_or("metadata.google.internal")),
        format!(
            "GOOGLE_SERVICE_ACCOUNT, GOOGLE_SERVICE_ACCOUNT_KEY, GOOGLE_APPLICATION_CREDENTIALS or ~/{DEFAULT_FILE}"
        ),
    )
}

/// The JSON with the credentials that `object_store` chooses.
struct Document {
    /// Its place, as a noun phrase.
    name: String,
    /// Empty if the file cannot be read.
    text: String,
    /// The variable that should name its file, if that has content instead.
    misused_variable: Option<String>,
}

#[derive(Deserialize)]
struct Header {
    #[serde(rename = "type")]
    kind: String,
}

impl Document {
    fn find(settings: &Settings, environment: &Environment) -> Option<Self> {
        let file = |path: PathBuf, origin: &str| Self {
            name: format!("the file {} ({origin})", path.display()),
            misused_variable: (path.as_os_str() == HIDDEN).then(|| origin.to_owned()),
            text: std::fs::read_to_string(path).unwrap_or_default(),
        };
        let named_file = |key: Key| Some(file(settings.get(key)?.into(), settings.origin(key)?));
        let inline = |key: Key| {
            Some(Self {
                name: format!("the key in {}", settings.origin(key)?),
                text: settings.get(key)?.to_owned(),
                misused_variable: None,
            })
        };
        let default_file = || environment.in_home(DEFAULT_FILE).filter(|path| path.exists());

        named_file(Key::ServiceAccount)
            .or_else(|| inline(Key::ServiceAccountKey))
            .or_else(|| named_file(Key::ApplicationCredentials))
            .or_else(|| Some(file(default_file()?, "from gcloud")))
    }

    /// Names the cause for which no client can be built with this document.
    fn explain(&self, error: object_store::Error) -> Error {
        if let Some(variable) = &self.misused_variable {
            let fault = describe_content(variable);
            return Error::Client(format!("{fault}, or put the key's JSON into GOOGLE_SERVICE_ACCOUNT_KEY instead"));
        }

        let name = &self.name;
        let text = self.text.trim_start_matches('\u{feff}');

        Error::Client(match serde_json::from_str(text) {
            Ok(Header { kind }) if !["service_account", "authorized_user"].contains(&kind.as_str()) => {
                let feature = if kind.starts_with("external_account") { " (workload identity federation)" } else { "" };
                format!(
                    "{name} has credentials of the type {kind:?}{feature}, which is not supported; supported are the \
                     key of a service account, the login of a user by gcloud, and the metadata service, which also \
                     serves Workload Identity on GKE"
                )
            }
            // The parser's message would quote the string.
            _ if text.trim_start().starts_with('"') => {
                format!("{name} is a string in quotes; it has to be the JSON object of the key")
            }
            _ if text != self.text => format!("{name} begins with a byte order mark; save it without one"),
            _ => format!("{}; the source of the credentials is {name}", Error::from(error)),
        })
    }
}
