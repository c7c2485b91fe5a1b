//! ID tokens of OpenID Connect (Core 1.0, 3.1.3.7), and the sign-ins that they give.
//!
//! Invariant: a sign-in depends on the rule that gave its role, and not on the provider's keys. It
//! outlasts their rotation, and ends when that rule is changed or removed.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tailwater_model::{Digest, Timestamp};

use super::object::Object;
use super::rules::{EMAIL, EMAIL_VERIFIED, Grant, Rules, check_email};
use super::token::{Token, shown};
use super::{IssuerConfig, Keys, RoleMapping, public_name};
use crate::{Cause, CredentialError, Identity, Method, Roles, Tenants};

/// The provider with which people sign in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OidcConfig {
    /// The provider's address, and the rules for its claims. The audience and the keys are unused.
    pub provider: IssuerConfig,
    /// The name of this server at the provider.
    pub client_id: String,
    /// File with the client's secret. Empty for a public client.
    pub client_secret_file: PathBuf,
    /// A client for the device flow. Empty: the same client as for the web page.
    pub device_client_id: String,
    /// The file with its secret. Empty: it is a public client.
    pub device_client_secret_file: PathBuf,
    /// The scopes beside `openid`. Empty: the usual ones that the provider offers.
    pub scopes: Vec<String>,
}

impl Default for OidcConfig {
    fn default() -> Self {
        // An ID token is used once, when it is new, so its lifetime does not matter.
        let provider =
            IssuerConfig { role_claim: "groups".to_owned(), max_lifetime: Duration::ZERO, ..IssuerConfig::default() };

        Self {
            provider,
            client_id: String::new(),
            client_secret_file: PathBuf::new(),
            device_client_id: String::new(),
            device_client_secret_file: PathBuf::new(),
            scopes: Vec::new(),
        }
    }
}

impl OidcConfig {
    /// The anchors of all sign-ins that these settings can give.
    #[must_use]
    pub fn anchors(&self) -> Vec<Digest> {
        if self.provider.role_map.is_empty() {
            return vec![self.anchor(None)];
        }
        self.provider.role_map.iter().map(|mapping| self.anchor(Some(mapping))).collect()
    }

    /// The hash of the settings that decide on a role and its tenants (pkg/access/FORMAT.md).
    fn anchor(&self, mapping: Option<&RoleMapping>) -> Digest {
        let IssuerConfig { role_claim, tenants_claim, allow_all_tenants, .. } = &self.provider;
        let rule = mapping.map(|mapping| json!([mapping.claim, mapping.role]));
        let tenants = match mapping.and_then(|mapping| mapping.tenants.as_ref()).map(Tenants::names) {
            Some(names) => json!(names),
            None => json!([tenants_claim, allow_all_tenants]),
        };

        Digest::of(json!(["oidc", self.client_id, role_claim, rule, tenants]).to_string().as_bytes())
    }

    fn relies_on_email(&self) -> bool {
        let IssuerConfig { name_claim, role_claim, tenants_claim, .. } = &self.provider;
        [name_claim, role_claim, tenants_claim].into_iter().any(|claim| claim == EMAIL)
    }

    fn rules(&self) -> Rules<'_> {
        Rules { section: "auth.oidc", config: &self.provider }
    }
}

/// The claims of a verified ID token.
pub struct IdToken<'c> {
    config: &'c OidcConfig,
    claims: Object,
    hash: Digest,
}

impl<'c> IdToken<'c> {
    /// Verifies a token that the provider has given to the client `client_id`. The device flow has
    /// no `nonce`.
    ///
    /// # Errors
    /// The token is not valid, or is meant for another client or another sign-in.
    pub fn verify(
        config: &'c OidcConfig,
        keys: &Keys,
        text: &str,
        client_id: &str,
        nonce: Option<&str>,
        now: Timestamp,
    ) -> Result<Self, CredentialError> {
        // It has come in the provider's answer, and never enters a header.
        let token = Token::parse_unbounded(text)?;
        let claims = &token.claims;

        if !config.provider.is_issuer_of(claims) {
            let detail =
                format!("iss is {}; auth.oidc.issuer is {:?}", shown(claims.get("iss")), config.provider.issuer);
            return Err(CredentialError::invalid(Cause::Issuer, detail));
        }

        // Beside other audiences, only `azp` tells which client has asked for the token.
        let audiences = claims.texts("aud");
        let party = claims.text("azp");
        let is_ours = party.map_or(audiences.len() == 1, |party| party == client_id);
        if !is_ours || !audiences.contains(&client_id) {
            let audience = shown(claims.get("aud"));
            let detail = format!("aud is {audience} and azp is {}; expected: {client_id:?}", shown(claims.get("azp")));
            return Err(CredentialError::invalid(Cause::Audience, detail));
        }

        keys.find_signer(&token, "the provider")?;
        config.rules().check_times(claims, now)?;

        if nonce.is_some() && claims.text("nonce") != nonce {
            return Err(CredentialError::invalid(Cause::Claim, "its nonce is that of another sign-in"));
        }
        if claims.text("sub").is_none_or(str::is_empty) {
            return Err(CredentialError::invalid(Cause::Claim, "sub is missing"));
        }

        Ok(Self { config, claims: token.claims, hash: Digest::of(text.as_bytes()) })
    }

    /// Returns true if a claim that the settings need is missing. Many providers tell groups only
    /// at their UserInfo endpoint.
    #[must_use]
    pub fn lacks_claims(&self) -> bool {
        let IssuerConfig { name_claim, role_claim, tenants_claim, role_map, .. } = &self.config.provider;
        let lacks = |claim: &str| self.claims.get(claim).is_none();
        let mapping = self.config.rules().mapping(&self.claims);
        let needs_tenants = mapping.map_or(role_map.is_empty(), |mapping| mapping.tenants.is_none());
        let lacks_proof = self.config.relies_on_email() && lacks(EMAIL_VERIFIED);

        lacks(name_claim) || lacks(role_claim) || (needs_tenants && lacks(tenants_claim)) || lacks_proof
    }

    /// Adds the claims of a UserInfo response that the token lacks.
    ///
    /// # Errors
    /// The response is no JSON object, or describes somebody else (Core 1.0, 5.3.2).
    pub fn add_user_info(&mut self, response: &[u8]) -> Result<(), CredentialError> {
        let invalid = |detail| CredentialError::invalid(Cause::Claim, detail);
        let more: Object = serde_json::from_slice(response)
            .map_err(|_| invalid("the provider's UserInfo is no JSON object; turn its signing off"))?;
        if more.text("sub") != self.claims.text("sub") {
            return Err(invalid("the provider's UserInfo has another sub than the ID token"));
        }

        self.claims.add_missing(more);
        Ok(())
    }

    /// The identity of a sign-in that lasts `until` then.
    ///
    /// # Errors
    /// The claims give no name, no role or no tenant.
    pub fn identity(&self, roles: &Roles, until: Timestamp) -> Result<Identity, CredentialError> {
        let rules = self.config.rules();
        let name = rules.name(&self.claims)?;

        if self.config.relies_on_email() {
            check_email(&self.claims)?;
        }

        let Grant { role, tenants, mapping } = match rules.grant(roles, &self.claims, name) {
            Err(CredentialError::NotEntitled(text)) => {
                return Err(CredentialError::NotEntitled(format!("{text}: {}", self.explain())));
            }
            other => other?,
        };

        Ok(Identity {
            name: name.to_owned(),
            issuer: Some(rules.config.issuer.clone()),
            method: Method::Oidc,
            credential: public_name(&self.hash),
            anchor: self.config.anchor(mapping),
            role: Arc::clone(role),
            tenants,
            expires: Some(until),
            agent: None,
        })
    }

    /// Says which claims have given no role or no tenant. Their owner may read that.
    fn explain(&self) -> String {
        let IssuerConfig { role_claim, tenants_claim, role_map, .. } = &self.config.provider;
        let claimed_roles = self.claims.get(role_claim);
        let claimed_tenants = shown(self.claims.get(tenants_claim));
        let is_left_out =
            matches!(self.claims.get("_claim_names"), Some(Value::Object(names)) if names.contains_key(role_claim));

        if self.config.rules().mapping(&self.claims).is_some() {
            format!("the rule of auth.oidc.role_map has no tenants, and the claim {tenants_claim} is {claimed_tenants}")
        } else if claimed_roles.is_none() && is_left_out {
            format!("the provider leaves out the claim {role_claim} for its size; let it send fewer groups, or roles")
        } else if role_map.is_empty() {
            let claimed_roles = shown(claimed_roles);
            format!(
                "without auth.oidc.role_map, the claim {role_claim} must name one role and is {claimed_roles}, and \
                 the claim {tenants_claim} is {claimed_tenants}"
            )
        } else {
            format!("the claim {role_claim} is {}, and no rule of auth.oidc.role_map matches it", shown(claimed_roles))
        }
    }
}

#[cfg(test)]
mod tests;
