//! Checks of `auth.jwt` and `auth.oidc`.

use std::time::Duration;

use http::Uri;
use tailwater_access::Roles;
use tailwater_access::jwt::{Algorithm, IssuerConfig, OidcConfig};
use tailwater_private::url::is_loopback;

use super::AuthConfig;

const MAX_LEEWAY: Duration = Duration::from_secs(300);

/// A setting of a section, and what is wrong with it.
struct Mistake {
    key: &'static str,
    what: String,
}

fn mistake(key: &'static str, what: impl Into<String>) -> Result<(), Mistake> {
    Err(Mistake { key, what: what.into() })
}

/// Returns the first error of each issuer, with the setting to change.
pub(super) fn check(auth: &AuthConfig, roles: &Roles) -> Vec<(&'static str, String)> {
    let mut errors = Vec::new();

    for (issuer, number) in auth.jwt_list.iter().zip(1..) {
        if let Err(Mistake { key, what }) = check_jwt(issuer, roles) {
            errors.push(("auth.jwt", format!("entry {number}: {key}: {what}")));
        }
    }

    if auth.jwt != IssuerConfig::default()
        && let Err(mistake) = check_jwt(&auth.jwt, roles)
    {
        errors.push(mistake.in_section("auth.jwt"));
    }

    if let Some(oidc) = auth.provider()
        && let Err(mistake) = check_oidc(oidc, roles)
    {
        errors.push(mistake.in_section("auth.oidc"));
    }
    errors
}

impl Mistake {
    fn in_section(self, section: &'static str) -> (&'static str, String) {
        let path = format!("{section}.{}", self.key);
        let known = super::keys::CONFIG_KEYS.iter().find(|key| key.path == path);
        (known.map_or(section, |key| key.path), self.what)
    }
}

fn check_jwt(jwt: &IssuerConfig, roles: &Roles) -> Result<(), Mistake> {
    let has_file = !jwt.keys_file.as_os_str().is_empty();
    let has_url = !jwt.keys_url.is_empty();
    let has_secret = !jwt.secret_file.as_os_str().is_empty();

    if jwt.issuer.is_empty() {
        return mistake("issuer", "it is missing; set it to the claim iss of the tokens");
    }
    if jwt.audience.iter().all(String::is_empty) {
        return mistake("audience", "it is missing; set it to the claim aud of tokens for this server");
    }
    if [has_file, has_url, has_secret].into_iter().filter(|is_set| *is_set).count() != 1 {
        return mistake("keys_file", "exactly one of keys_file, keys_url and secret_file is needed");
    }
    if has_secret && !jwt.algorithms.is_empty() && !jwt.algorithms.contains(&Algorithm::Hs256) {
        return mistake("algorithms", "secret_file is for HS256; give public keys in keys_file");
    }
    if has_url {
        check_url("keys_url", &jwt.keys_url)?;
    }
    check_rules(jwt, roles)
}

fn check_oidc(oidc: &OidcConfig, roles: &Roles) -> Result<(), Mistake> {
    const DISCOVERY: &str = "/.well-known/openid-configuration";
    let issuer = &oidc.provider.issuer;

    if issuer.is_empty() {
        return mistake("issuer", "it is missing; set it to the provider's URL, such as https://id.example");
    }
    check_url("issuer", issuer)?;
    if issuer.contains(['?', '#']) {
        return mistake("issuer", "it must have neither a query nor a fragment");
    }
    if issuer.ends_with(DISCOVERY) {
        return mistake("issuer", format!("leave {DISCOVERY} out; the server adds it"));
    }

    if oidc.client_id.is_empty() {
        return mistake(
            "client_id",
            "it is missing; register this server at the provider, and set the ID that it gets",
        );
    }
    if oidc.device_client_id.is_empty() && !oidc.device_client_secret_file.as_os_str().is_empty() {
        return mistake(
            "device_client_id",
            "it is missing; set the ID of the client that device_client_secret_file is for",
        );
    }
    check_rules(&oidc.provider, roles)
}

fn check_url(key: &'static str, text: &str) -> Result<(), Mistake> {
    let url: Uri = text.parse().unwrap_or_default();
    match url.authority() {
        Some(authority) if authority.as_str().contains('@') => mistake(key, "it must not have a user or a password"),
        Some(_) if matches!(url.scheme_str(), Some("http" | "https")) => Ok(()),
        _ => mistake(key, "it is not a URL; allowed: https://HOST/PATH"),
    }
}

/// Checks the settings that both sections have.
fn check_rules(issuer: &IssuerConfig, roles: &Roles) -> Result<(), Mistake> {
    if issuer.leeway > MAX_LEEWAY {
        return mistake("leeway", "it is too long; allowed: up to 5m");
    }

    let claims = [
        ("name_claim", &issuer.name_claim),
        ("tenants_claim", &issuer.tenants_claim),
        ("role_claim", &issuer.role_claim),
    ];
    for (key, claim) in claims {
        if claim.split('.').any(str::is_empty) {
            let what = "a part of it is empty; allowed: a name, or names with dots such as realm_access.roles";
            return mistake(key, what);
        }
    }

    match issuer.role_map.iter().find_map(|mapping| roles.get(&mapping.role).err()) {
        Some(unknown) => mistake("role_map", unknown.to_string()),
        None => Ok(()),
    }
}

/// Warnings about keys that would cross a network in clear.
pub(super) fn warnings(auth: &AuthConfig) -> Vec<String> {
    let of_jwts = auth.issuers().map(|issuer| ("auth.jwt.keys_url", &issuer.keys_url));
    let of_provider = auth.provider().map(|oidc| ("auth.oidc.issuer", &oidc.provider.issuer));

    let in_clear = of_jwts.chain(of_provider).filter(|(_, url)| is_in_clear(url));
    in_clear
        .map(|(key, _)| {
            format!("{key}: it begins with http://, so anyone on the network path can sign in with any role")
        })
        .collect()
}

fn is_in_clear(text: &str) -> bool {
    let url: Uri = text.parse().unwrap_or_default();
    url.scheme_str() == Some("http") && !is_loopback(url.host().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_http_beyond_loopback_is_in_clear() {
        for url in ["http://keycloak:8080/realms/a", "http://10.0.0.1/keys"] {
            assert!(is_in_clear(url), "{url}");
        }
        for url in ["", "https://id.example", "http://localhost:1", "http://127.0.0.1/keys", "http://[::1]:1"] {
            assert!(!is_in_clear(url), "{url}");
        }
    }
}
