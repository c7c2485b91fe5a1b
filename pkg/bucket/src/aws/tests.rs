//! The choice of credentials, region and endpoint. No request is sent.

use super::*;

const CONFIG: &str = "[default]\naws_access_key_id = A\naws_secret_access_key = a\nregion = eu-west-1\n\
    endpoint_url = http://127.0.0.1:1\n[profile sso]\nsso_session = company\nregion = eu-north-1\n";

const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "K"), ("AWS_SECRET_ACCESS_KEY", "k")];

struct Chosen {
    settings: Settings,
    source: String,
    warnings: String,
}

fn network() -> Network {
    Network {
        retry: object_store::RetryConfig::default(),
        connect_timeout: None,
        connect: |clients| Ok(object_store::client::HttpClient::new(clients.pooled()?)),
    }
}

fn choose(config: &str, variables: &[(&str, &str)]) -> Chosen {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, config).unwrap();
    let environment = Environment::new(&[variables, &[("AWS_CONFIG_FILE", file.path().to_str().unwrap())]].concat());

    let mut settings = read_settings(&BucketOptions::default(), &environment, &network());
    let mut warnings = Vec::new();
    let choice = choose_credentials(&mut settings, &environment, &mut warnings).unwrap();
    Chosen { settings, source: choice.source.into_name(), warnings: warnings.concat() }
}

#[test]
fn default_profile_never_moves_the_store() {
    for variables in [&[][..], &KEYS] {
        let chosen = choose(CONFIG, variables);
        assert_eq!(endpoint(&chosen.settings), None);
        assert!(!chosen.settings.has("allow_http"));
        assert!(chosen.warnings.starts_with("the endpoint_url of the profile \"default\""), "{}", chosen.warnings);
    }

    let named = choose(CONFIG, &[("AWS_PROFILE", "default")]);
    assert_eq!(endpoint(&named.settings), Some("http://127.0.0.1:1"));
    assert_eq!(named.warnings, "");
}

#[test]
fn region_of_a_named_profile_applies_to_all_credentials() {
    let profile = ("AWS_PROFILE", "sso");
    for (variables, region) in [
        (&[KEYS[0], KEYS[1], profile][..], Some("eu-north-1")),
        (&[profile], Some("eu-north-1")),
        (&[profile, ("AWS_REGION", "us-west-2")], Some("us-west-2")),
        (&[profile, ("AWS_DEFAULT_REGION", "us-west-2")], None),
        (&KEYS, None),
    ] {
        assert_eq!(choose(CONFIG, variables).settings.get(Key::Region), region, "{variables:?}");
    }
    assert!(choose(CONFIG, &[profile]).warnings.contains("and set AWS_REGION"));
}

#[test]
fn variables_that_releases_ignore_do_not_prevent_the_start() {
    let variables = [KEYS[0], KEYS[1], ("AWS_PROXY_URL", "tcp://127.0.0.1:1"), ("AWS_USE_DUALSTACK_ENDPOINT", "?")];
    let bucket = open("s3://logs", &BucketOptions::default(), &Environment::new(&variables), network()).unwrap();
    assert!(bucket.warnings.concat().starts_with("the proxy of AWS_PROXY_URL is not used"));
}

#[test]
fn empty_keys_count_as_unset_at_aws() {
    let chosen = choose("", &[("AWS_ACCESS_KEY_ID", ""), ("AWS_SECRET_ACCESS_KEY", "")]);
    assert!(chosen.source.starts_with("the machine's role"), "{}", chosen.source);
}

#[test]
fn container_token_needs_tls_beyond_the_machine() {
    let token = ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "pod");
    let is_asked = |url, token| {
        let chosen = choose("", &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", url), token]);
        let is_asked = chosen.source.starts_with("the container's endpoint");
        assert_eq!(chosen.warnings.contains("AWS_CONTAINER_CREDENTIALS_FULL_URI is not used"), !is_asked);
        is_asked
    };

    for url in [
        "http://127.0.0.2:80/keys",
        "http://localhost/keys",
        "http://[::1]/keys",
        "http://169.254.170.2/keys",
        "http://169.254.170.23/keys",
        "http://[fd00:ec2::23]/keys",
        "https://agent.example/keys",
    ] {
        assert!(is_asked(url, token), "{url}");
    }

    for url in [
        "http://agent.example/keys",
        "HTTP://192.0.2.1/keys",
        "http://169.254.170.3/keys",
        "http://localhost.example/keys",
        "http://127.0.0.1@agent.example/keys",
    ] {
        assert!(!is_asked(url, token), "{url}");
        assert!(is_asked(url, ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "token")), "{url}");
    }
}
