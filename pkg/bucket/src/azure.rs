//! Azure Blob Storage: the variables of `object_store`, and those of Azure's own command.
//!
//! The latter only fill gaps. If other settings name both an account and an identity, or another
//! account, they are not used.

use std::sync::Arc;

use object_store::azure::{AzureAccessKey, AzureConfigKey as Key, MicrosoftAzureBuilder};
use tailwater_private::url::hide_secrets;

use crate::clients::Connector;
use crate::credentials::Source;
use crate::settings::{CONFIGURATION, Environment, Settings, is_true, trim};
use crate::trust::Trust;
use crate::{BackendOption, Bucket, BucketOptions, Error, Network};

const CONNECTION_STRING: &str = "AZURE_STORAGE_CONNECTION_STRING";
const ACCOUNT: &str = "AZURE_STORAGE_ACCOUNT";
const ACCOUNT_KEY: &str = "AZURE_STORAGE_KEY";

/// Keys of which each chooses an identity.
const IDENTITY_KEYS: [Key; 8] = [
    Key::AccessKey,
    Key::Token,
    Key::SasKey,
    Key::ClientId,
    Key::ObjectId,
    Key::MsiResourceId,
    Key::FabricSessionToken,
    Key::CredentialType,
];

/// Settings of a storage account in the form `AccountName=…;AccountKey=…`.
#[derive(Clone, Copy)]
pub struct ConnectionString<'a>(pub &'a str);

impl<'a> ConnectionString<'a> {
    /// The value with this name, in any case.
    pub fn part(self, name: &str) -> Option<&'a str> {
        let mut parts = self.0.split(';').filter_map(|part| trim(part).split_once('='));
        parts.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    /// The name of the account, or else the first label of its endpoint.
    pub fn account(self) -> Option<&'a str> {
        let name = self.part("AccountName").filter(|name| !name.is_empty());
        name.or_else(|| self.part("BlobEndpoint")?.split(['/', '.']).nth(2))
    }

    fn endpoint(self) -> Option<String> {
        if let Some(url) = self.part("BlobEndpoint") {
            return Some(url.trim_end_matches('/').to_owned());
        }

        let scheme = self.part("DefaultEndpointsProtocol").unwrap_or("https").to_ascii_lowercase();
        let suffix = self.part("EndpointSuffix").unwrap_or("core.windows.net");
        Some(format!("{scheme}://{}.blob.{suffix}", self.account()?))
    }
}

pub(crate) fn open(
    url: &str,
    options: &BucketOptions,
    environment: &Environment,
    network: Network,
) -> Result<Bucket, Error> {
    let mut warnings = Vec::new();
    let mut settings = read_settings(url, options, environment, &network, &mut warnings)?;
    settings.hide_contents(&[Key::FederatedTokenFile], &mut warnings);
    settings.remove_unusable_proxy(&mut warnings);

    let builder = settings.apply(MicrosoftAzureBuilder::new(), MicrosoftAzureBuilder::with_config)?;
    let endpoint = settings.get(Key::Endpoint);
    settings.check_endpoint(endpoint)?;

    let reached = if settings.is_on(Key::UseEmulator) {
        environment.get("AZURITE_BLOB_STORAGE_URL").or(Some("http://127.0.0.1:10000"))
    } else {
        endpoint
    };
    let verifier = Trust::new("SSL_CERT_FILE").into_verifier(reached, &settings, environment, &mut warnings)?;
    let builder =
        builder.with_url(url).with_http_connector(Connector::new(verifier, &network)).with_retry(network.retry);

    let source = source(&settings);
    let credentials = source.explain(builder.clone().build()?.credentials());
    let store = Arc::new(builder.with_credentials(credentials).build()?);
    Ok(Bucket { parts: Arc::clone(&store) as _, signer: None, store, credentials: source.into_name(), warnings })
}

fn read_settings(
    url: &str,
    options: &BucketOptions,
    environment: &Environment,
    network: &Network,
    warnings: &mut Vec<String>,
) -> Result<Settings, Error> {
    let mut settings = Settings::read::<Key>("AZURE_", environment, options, network);
    if let Some(endpoint) = environment.get("IDENTITY_ENDPOINT") {
        settings.set(Key::MsiEndpoint, endpoint, "IDENTITY_ENDPOINT");
    }
    if let Some(endpoint) = options.backend_endpoint() {
        settings.set(Key::Endpoint, endpoint, CONFIGURATION);
    }
    if let Some(account) = url.split_once('@').and_then(|(_, host)| host.split('.').next()) {
        settings.set(Key::AccountName, account, "the URL");
    }

    let has_identity = IDENTITY_KEYS.iter().any(|key| settings.has(key))
        || settings.is_on(Key::UseAzureCli)
        || settings.is_on(Key::SkipSignature)
        || options.backend_option(BackendOption::AzureIdentity).is_some();
    let is_complete = settings.is_on(Key::UseEmulator) || (settings.has(Key::AccountName) && has_identity);

    if let Some(variable) =
        [CONNECTION_STRING, ACCOUNT_KEY, ACCOUNT].into_iter().find(|name| environment.get(name).is_some())
    {
        let filled = if is_complete {
            Err("other settings name the account and the credentials".to_owned())
        } else {
            fill_from_command(&mut settings, environment)
        };

        match filled {
            Ok(()) => {}
            Err(reason) if is_complete || settings.has(Key::AccountName) => {
                warnings.push(format!("{variable} is not used: {reason}"));
            }
            Err(reason) => return Err(Error::Value(format!("{variable} cannot be used: {reason}"))),
        }
    }

    if !settings.has(Key::AccountName) && !settings.is_on(Key::UseEmulator) {
        return Err(Error::Client(format!(
            "no storage account is named; set {ACCOUNT} and {ACCOUNT_KEY}, or {CONNECTION_STRING}, or \
             AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY"
        )));
    }
    Ok(settings)
}

/// Applies the variables of Azure's command. Like that, it prefers the connection string.
///
/// # Errors
/// The reason why they cannot be used. Nothing was changed then.
fn fill_from_command(settings: &mut Settings, environment: &Environment) -> Result<(), String> {
    let Some(connection) = environment.get(CONNECTION_STRING).map(ConnectionString) else {
        let account = environment.get(ACCOUNT);
        let key = if settings.has(Key::AccessKey) { None } else { environment.get(ACCOUNT_KEY) };
        check_account(settings, account, key)?;

        if let Some(account) = account {
            settings.set(Key::AccountName, account, ACCOUNT);
        }
        if let Some(key) = key {
            settings.set(Key::AccessKey, key, ACCOUNT_KEY);
        }
        return Ok(());
    };

    if connection.part("UseDevelopmentStorage").is_some_and(is_true) && !settings.has(Key::AccountName) {
        settings.set(Key::UseEmulator, "true", CONNECTION_STRING);
        return Ok(());
    }

    let account = connection.account().ok_or("it has neither AccountName nor BlobEndpoint")?;
    check_account(settings, Some(account), connection.part("AccountKey"))?;

    settings.set(Key::AccountName, account, CONNECTION_STRING);
    if let Some(key) = connection.part("AccountKey") {
        settings.set(Key::AccessKey, key, CONNECTION_STRING);
    }
    if let Some(signature) = connection.part("SharedAccessSignature") {
        settings.set(Key::SasKey, signature, CONNECTION_STRING);
    }
    if let Some(endpoint) = connection.endpoint()
        && !settings.has(Key::Endpoint)
    {
        if endpoint.starts_with("http://") {
            settings.set("allow_http", "true", CONNECTION_STRING);
        }
        settings.set(Key::Endpoint, &endpoint, CONNECTION_STRING);
    }
    Ok(())
}

fn check_account(settings: &Settings, account: Option<&str>, key: Option<&str>) -> Result<(), String> {
    if let Some(account) = account
        && let Some(named) = settings.get(Key::AccountName)
        && account != named
    {
        return Err(format!("it is for the account {account:?}, and the store is in {named:?}"));
    }
    if key.is_some_and(|key| AzureAccessKey::try_new(key).is_err()) {
        return Err("the account key is not in Base64".to_owned());
    }
    Ok(())
}

/// Names the source that `object_store` chooses.
fn source(settings: &Settings) -> Source {
    let secret = |what: &str, key: Key| settings.origin(key).map(|origin| format!("{what} in {origin}"));
    let flag = |what: &str, key: Key| settings.is_on(key).then(|| what.to_owned());
    let client = |what: &str, key: Key| {
        let id = settings.get(Key::ClientId)?;
        (settings.has(Key::AuthorityId) && settings.has(key)).then(|| format!("{what} {id}"))
    };
    let kind = settings.get(Key::CredentialType).filter(|kind| *kind != "auto");

    let name = flag("none, because of AZURE_SKIP_SIGNATURE", Key::SkipSignature)
        .or_else(|| kind.map(|kind| format!("the {kind} that AZURE_CREDENTIAL_TYPE asks for")))
        .or_else(|| secret("the session of Fabric", Key::FabricSessionToken))
        .or_else(|| secret("the token", Key::Token))
        .or_else(|| secret("the account key", Key::AccessKey))
        .or_else(|| client("the workload identity", Key::FederatedTokenFile))
        .or_else(|| client("the service principal", Key::ClientSecret))
        .or_else(|| secret("the shared access signature", Key::SasKey))
        .or_else(|| flag("the key of the emulator", Key::UseEmulator))
        .or_else(|| flag("the login of Azure's command", Key::UseAzureCli));
    if let Some(name) = name {
        return Source::named(name);
    }

    let endpoint = hide_secrets(settings.get(Key::MsiEndpoint).unwrap_or("http://169.254.169.254"));
    Source::last_resort(
        format!("the managed identity of the metadata service at {endpoint}"),
        format!(
            "{ACCOUNT_KEY}, AZURE_STORAGE_ACCOUNT_KEY, {CONNECTION_STRING}, AZURE_STORAGE_SAS_TOKEN, \
             AZURE_FEDERATED_TOKEN_FILE or AZURE_CLIENT_SECRET"
        ),
    )
}

#[cfg(test)]
mod tests {
    use object_store::RetryConfig;
    use object_store::client::HttpClient;

    use super::*;

    /// Returns the account, the endpoint, the source of the credentials and the warnings.
    fn read(variables: &[(&str, &str)]) -> Result<[String; 4], Error> {
        let network = Network {
            retry: RetryConfig::default(),
            connect_timeout: None,
            connect: |clients| Ok(HttpClient::new(clients.pooled()?)),
        };
        let mut warnings = Vec::new();
        let settings = read_settings(
            "az://logs",
            &BucketOptions::default(),
            &Environment::new(variables),
            &network,
            &mut warnings,
        )?;

        let text = |key: Key| settings.get(key).unwrap_or_default().to_owned();
        Ok([text(Key::AccountName), text(Key::Endpoint), source(&settings).into_name(), warnings.concat()])
    }

    #[test]
    fn variables_of_the_command_fill_gaps() {
        let key = "the account key in AZURE_STORAGE_KEY";
        assert_eq!(read(&[(ACCOUNT, "a\n"), (ACCOUNT_KEY, "a2V5\n")]).unwrap(), ["a", "", key, ""]);
        assert_eq!(read(&[("AZURE_STORAGE_ACCOUNT_NAME", "a"), (ACCOUNT_KEY, "a2V5")]).unwrap(), ["a", "", key, ""]);

        let china = "DefaultEndpointsProtocol=https;AccountName=a;AccountKey=aw==;EndpointSuffix=core.chinacloudapi.cn";
        assert_eq!(
            read(&[(CONNECTION_STRING, china), (ACCOUNT, "b")]).unwrap(),
            ["a", "https://a.blob.core.chinacloudapi.cn", "the account key in AZURE_STORAGE_CONNECTION_STRING", ""]
        );

        let signed = read(&[(CONNECTION_STRING, "BlobEndpoint=https://a.example/;SharedAccessSignature=sv=1&sig=x")]);
        let signature = "the shared access signature in AZURE_STORAGE_CONNECTION_STRING";
        assert_eq!(signed.unwrap(), ["a", "https://a.example", signature, ""]);
    }

    #[test]
    fn named_accounts_and_identities_stay() {
        let name = ("AZURE_STORAGE_ACCOUNT_NAME", "a");
        for variables in [
            &[name, ("AZURE_CLIENT_ID", "id"), (ACCOUNT_KEY, "a2V5")][..],
            &[name, (ACCOUNT, "b"), (ACCOUNT_KEY, "a2V5")],
            &[name, (CONNECTION_STRING, "AccountName=b;AccountKey=a2V5")],
            &[name, (CONNECTION_STRING, "nonsense")],
            &[name, (ACCOUNT_KEY, "?")],
        ] {
            let [account, endpoint, source, warning] = read(variables).unwrap();
            assert_eq!([account, endpoint], ["a", ""]);
            assert!(source.starts_with("the managed identity"), "{source}");
            assert!(warning.contains("is not used") && !warning.contains("a2V5"), "{warning}");
        }
    }

    #[test]
    fn missing_account_names_the_variables() {
        assert!(read(&[]).unwrap_err().to_string().contains("AZURE_STORAGE_ACCOUNT and AZURE_STORAGE_KEY"));

        let error = read(&[(CONNECTION_STRING, "AccountKey=a2V5")]).unwrap_err().to_string();
        assert_eq!(
            error,
            "AZURE_STORAGE_CONNECTION_STRING cannot be used: it has neither AccountName nor BlobEndpoint"
        );
    }
}
