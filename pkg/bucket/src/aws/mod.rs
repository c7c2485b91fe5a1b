//! S3: its variables, and the choice among the sources of credentials.
//!
//! The first source that is set up counts: keys, a web identity, a container's endpoint, a profile,
//! and the role of the machine. Of a profile that a variable names, the region always applies, and
//! the endpoint and certificates apply together with its credentials. Of the default profile, the
//! region and certificates apply together with its credentials, and the endpoint never does.

mod addressing;
mod container;
mod profile;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;

use object_store::ClientOptions;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, S3ConditionalPut};
use object_store::client::HttpConnector as _;
use tailwater_private::url::hide_secrets;

use self::addressing::Addressing;
use self::container::ContainerEndpoint;
use self::profile::Profile;
use crate::clients::Connector;
use crate::credentials::Source;
use crate::settings::{CONFIGURATION, Environment, Settings, is_url};
use crate::trust::Trust;
use crate::{BackendOption, Bucket, BucketOptions, Error, Network, Secret, paths};

/// The chosen credentials.
struct Choice {
    source: Source,
    /// The endpoint of the container, if that is the source.
    container: Option<ContainerEndpoint>,
    /// The certificates that the profile names, if that is the source.
    ca_bundle: Option<String>,
}

impl From<Source> for Choice {
    fn from(source: Source) -> Self {
        Self { source, container: None, ca_bundle: None }
    }
}

pub(crate) fn open(
    url: &str,
    options: &BucketOptions,
    environment: &Environment,
    network: Network,
) -> Result<Bucket, Error> {
    let mut warnings = Vec::new();
    let mut settings = read_settings(options, environment, &network);
    let choice = choose_credentials(&mut settings, environment, &mut warnings)?;
    settings.hide_contents(&[Key::WebIdentityTokenFile, Key::ContainerAuthorizationTokenFile], &mut warnings);

    if options.takes_endpoint_as_given {
        if endpoint(&settings).is_some_and(|endpoint| endpoint.starts_with("http://")) {
            settings.set("allow_http", "true", CONFIGURATION);
        }
    } else if settings.is_on(Key::VirtualHostedStyleRequest) {
        match Addressing::prefer_host(endpoint(&settings), url.trim_start_matches("s3://")) {
            Addressing::Path => settings.remove(Key::VirtualHostedStyleRequest),
            Addressing::Host(None) => {}
            Addressing::Host(Some(endpoint)) => settings.set(Key::S3Endpoint, &endpoint, CONFIGURATION),
        }
    }
    settings.remove_unusable_proxy(&mut warnings);

    let builder = settings.apply(AmazonS3Builder::new(), AmazonS3Builder::with_config)?;
    settings.check_endpoint(endpoint(&settings))?;
    check_region(&settings)?;

    let trust = trust(options, environment, choice.ca_bundle.as_deref())?;
    let verifier = trust.into_verifier(endpoint(&settings), &settings, environment, &mut warnings)?;
    let connector = Connector::new(verifier, &network);
    let builder = builder
        .with_url(url)
        .with_conditional_put(S3ConditionalPut::ETagMatch)
        .with_disable_bulk_delete(true)
        .with_http_connector(connector.clone())
        .with_retry(network.retry);

    let credentials = match choice.container {
        Some(container) => container.into_provider(connector.connect(&ClientOptions::new().with_allow_http(true))?),
        None => Arc::clone(builder.clone().build()?.credentials()),
    };
    let store = Arc::new(builder.with_credentials(choice.source.explain(&credentials)).build()?);
    Ok(Bucket {
        parts: Arc::clone(&store) as _,
        signer: Some(Arc::clone(&store) as _),
        store,
        credentials: choice.source.into_name(),
        warnings,
    })
}

fn read_settings(options: &BucketOptions, environment: &Environment, network: &Network) -> Settings {
    let mut settings = Settings::read::<Key>("AWS_", environment, options, network);
    // Released versions ignore it, and a firewall may not admit the other host.
    settings.remove(Key::UseDualstackEndpoint);
    let is_in_host = options.path_style.map(|is_in_path| (!is_in_path).to_string());

    for (key, value) in [
        (Key::S3Endpoint, options.endpoint.as_ref()),
        (Key::Region, options.region.as_ref()),
        (Key::AccessKeyId, options.access_key_id.as_ref()),
        (Key::SecretAccessKey, options.secret_access_key.as_ref().map(|Secret(secret)| secret)),
        (Key::VirtualHostedStyleRequest, is_in_host.as_ref()),
    ] {
        if let Some(value) = value {
            settings.set(key, value, CONFIGURATION);
        }
    }
    settings
}

fn endpoint(settings: &Settings) -> Option<&str> {
    settings.get(Key::S3Endpoint).or(settings.get(Key::Endpoint))
}

/// Refuses a region that cannot be part of the host name at AWS.
fn check_region(settings: &Settings) -> Result<(), Error> {
    let key = if settings.has(Key::Region) { Key::Region } else { Key::DefaultRegion };
    if let Some(region) = settings.get(key)
        && let Some(origin) = settings.origin(key)
        && endpoint(settings).is_none()
        && !is_url(&format!("https://s3.{region}.amazonaws.com"))
    {
        return Err(Error::Value(format!("{origin} has {region:?}, which is not a region name")));
    }
    Ok(())
}

fn trust(options: &BucketOptions, environment: &Environment, of_profile: Option<&str>) -> Result<Trust, Error> {
    let mut trust = Trust::new("AWS_CA_BUNDLE or a server's storage.s3.ca_file");

    if let Some(file) = &options.ca_file {
        trust.add("storage.s3.ca_file", file).map_err(Error::Value)?;
    }
    if let Some(file) = options.backend_option(BackendOption::S3CaFile) {
        paths::check("ca_file", Path::new(file)).map_err(Error::Value)?;
        std::fs::File::open(file).map_err(|error| Error::Value(format!("CA file {file}: {error}")))?;
        trust.add_or_warn("CA file", Path::new(file));
    }

    if let Some(file) = environment.get("AWS_CA_BUNDLE") {
        trust.add_or_warn("AWS_CA_BUNDLE", Path::new(file));
    } else if let Some(file) = of_profile {
        trust.add_or_warn("the profile's ca_bundle", Path::new(file));
    }
    Ok(trust)
}

/// Chooses the source, and adds the settings of the profile that apply.
fn choose_credentials(
    settings: &mut Settings,
    environment: &Environment,
    warnings: &mut Vec<String>,
) -> Result<Choice, Error> {
    let profile = Profile::read(environment, warnings);
    if profile.variable.is_some() {
        profile.apply_region(settings);
    }

    let choice = match choose_from_variables(settings, environment, warnings)? {
        Some(choice) => {
            if let Some(variable) = profile.variable {
                warnings.push(format!("{variable} is not used for the credentials, which other settings name"));
            }
            choice
        }
        None => choose_profile_or_machine(&profile, settings, warnings),
    };

    if profile.endpoint().is_some_and(|own| Some(own) != endpoint(settings)) {
        let profile = profile.describe();
        warnings
            .push(format!("the endpoint_url of {profile} is not used; if it is meant, name it in AWS_ENDPOINT_URL"));
    }
    Ok(choice)
}

fn choose_profile_or_machine(profile: &Profile, settings: &mut Settings, warnings: &mut Vec<String>) -> Choice {
    match profile.apply(settings) {
        Ok(true) => {
            let ca_bundle = profile.get("ca_bundle").map(str::to_owned);
            return Choice { ca_bundle, ..Source::named(profile.describe()).into() };
        }
        Ok(false) => {}
        Err(reason) => warnings.push(format!("{reason}; falling back to the instance role")),
    }

    let address = hide_secrets(settings.get(Key::MetadataEndpoint).unwrap_or("http://169.254.169.254"));
    let searched = format!(
        "AWS_ACCESS_KEY_ID with AWS_SECRET_ACCESS_KEY, a server's storage.s3, AWS_WEB_IDENTITY_TOKEN_FILE with \
         AWS_ROLE_ARN, AWS_CONTAINER_CREDENTIALS_FULL_URI or {}",
        profile.describe()
    );
    Source::last_resort(format!("the machine's role at the metadata service {address}"), searched).into()
}

fn choose_from_variables(
    settings: &mut Settings,
    environment: &Environment,
    warnings: &mut Vec<String>,
) -> Result<Option<Choice>, Error> {
    const KEYS: [(Key, &str); 2] =
        [(Key::AccessKeyId, "AWS_ACCESS_KEY_ID"), (Key::SecretAccessKey, "AWS_SECRET_ACCESS_KEY")];

    let has_key = KEYS.iter().any(|(key, _)| settings.has(key));
    // AWS itself never takes empty keys, so without an endpoint they count as unset.
    let has_empty_keys = !has_key
        && KEYS.iter().all(|(_, variable)| environment.has(variable))
        && endpoint(settings).is_some()
        && !settings.is_on(Key::SkipSignature);
    if has_empty_keys {
        warnings.push(
            "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY are empty, which only a store without accounts accepts; \
             unset them to use other credentials, or set AWS_SKIP_SIGNATURE=true to use none"
                .to_owned(),
        );
    }

    if has_key || has_empty_keys {
        for (key, variable) in KEYS {
            if settings.has(key) {
                continue;
            }
            if !environment.has(variable) {
                return Err(Error::Client(format!("{variable} is missing; set both the access key and its secret")));
            }
            // Stores without accounts take empty keys.
            settings.set(key, "", variable);
        }
    }

    let source = if settings.is_on(Key::SkipSignature) {
        "none, because of AWS_SKIP_SIGNATURE".to_owned()
    } else if let Some(origin) = settings.origin(Key::AccessKeyId) {
        format!("the access key in {origin}")
    } else if let Some(role) = settings.get(Key::RoleArn)
        && settings.has(Key::WebIdentityTokenFile)
    {
        format!("the role {role}, by the web identity in AWS_WEB_IDENTITY_TOKEN_FILE")
    } else if settings.has(Key::ContainerCredentialsRelativeUri) {
        "the container's endpoint in AWS_CONTAINER_CREDENTIALS_RELATIVE_URI".to_owned()
    } else if let Some(url) = settings.get(Key::ContainerCredentialsFullUri) {
        // With a token in a file, 0.2.0 has asked any host.
        if container::is_exposed(url) && !settings.has(Key::ContainerAuthorizationTokenFile) {
            warnings.push(
                "AWS_CONTAINER_CREDENTIALS_FULL_URI is not used: http:// is only for loopback and the addresses of \
                 ECS and EKS; use https://"
                    .to_owned(),
            );
            return Ok(None);
        }

        let source = Source::named("the container's endpoint in AWS_CONTAINER_CREDENTIALS_FULL_URI");
        return Ok(Some(Choice {
            container: Some(ContainerEndpoint::new(url, settings, environment)),
            ..source.into()
        }));
    } else {
        return Ok(None);
    };
    Ok(Some(Source::named(source).into()))
}
