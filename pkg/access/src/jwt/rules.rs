//! The meaning of verified claims: how long they hold, and whom they give which role.

use std::sync::Arc;

use tailwater_model::Timestamp;
use tailwater_model::format::format_time;

use super::object::Object;
use super::token::shown;
use super::{IssuerConfig, RoleMapping};
use crate::identity::is_name;
use crate::{Cause, CredentialError, Role, Roles, Tenants};

const MAX_NAME_CHARS: usize = 200;

pub(super) const EMAIL: &str = "email";
pub(super) const EMAIL_VERIFIED: &str = "email_verified";

/// An issuer's settings with the name of their section, which messages repeat.
#[derive(Clone, Copy)]
pub(super) struct Rules<'a> {
    pub(super) section: &'static str,
    pub(super) config: &'a IssuerConfig,
}

/// The role and the tenants that claims give.
pub(super) struct Grant<'a> {
    pub(super) role: &'a Arc<Role>,
    pub(super) tenants: Tenants,
    /// The entry of [`IssuerConfig::role_map`] that has matched.
    pub(super) mapping: Option<&'a RoleMapping>,
}

impl<'a> Rules<'a> {
    /// Returns the end of the identity: `exp`, or the end of the leeway once `exp` has passed. An
    /// accepted token thus always has time left for its cookie or tail.
    pub(super) fn check_times(self, claims: &Object, now: Timestamp) -> Result<Timestamp, CredentialError> {
        let Self { section, config } = self;
        let expires = claims.time("exp")?.ok_or_else(|| CredentialError::invalid(Cause::Claim, "exp is missing"))?;
        let issued = claims.time("iat")?;
        let accepted_until = expires.saturating_add(config.leeway);
        if now >= accepted_until {
            return Err(CredentialError::Expired(expires));
        }

        // The issuer's clock may be ahead by the leeway.
        let latest_start = now.saturating_add(config.leeway);
        for (claim, start) in [("nbf", claims.time("nbf")?), ("iat", issued)] {
            if let Some(start) = start.filter(|start| *start > latest_start) {
                let start = format_time(start);
                let detail =
                    format!("{claim} is {start}, beyond {section}.leeway; compare the clocks of issuer and server");
                return Err(CredentialError::invalid(Cause::NotYetValid, detail));
            }
        }

        // Without `iat`, the lifetime is at least the time that remains.
        let lifetime = expires.since(issued.unwrap_or(latest_start));
        if !config.max_lifetime.is_zero() && lifetime > config.max_lifetime {
            let allowed = config.max_lifetime.as_secs();
            let detail = format!("it is valid for {}s; {section}.max_lifetime allows {allowed}s", lifetime.as_secs());
            return Err(CredentialError::invalid(Cause::Lifetime, detail));
        }

        Ok(if now < expires { expires } else { accepted_until })
    }

    pub(super) fn name(self, claims: &Object) -> Result<&str, CredentialError> {
        let section = self.section;
        let claim = &self.config.name_claim;

        claims.text(claim).filter(|name| is_name(name, MAX_NAME_CHARS)).ok_or_else(|| {
            let detail =
                format!("{claim} ({section}.name_claim) is missing, or no name of 1 to {MAX_NAME_CHARS} characters");
            CredentialError::invalid(Cause::Claim, detail)
        })
    }

    /// Returns the first entry of the map that the claims match.
    pub(super) fn mapping(self, claims: &Object) -> Option<&'a RoleMapping> {
        let claimed = claims.names(&self.config.role_claim);
        self.config.role_map.iter().find(|mapping| claimed.contains(&mapping.claim.as_str()))
    }

    pub(super) fn grant(self, roles: &'a Roles, claims: &Object, name: &str) -> Result<Grant<'a>, CredentialError> {
        if self.config.role_claim == EMAIL || self.config.tenants_claim == EMAIL {
            check_email(claims)?;
        }

        let mapping = self.mapping(claims);
        let role = match mapping {
            Some(mapping) => roles.get(&mapping.role).ok(),
            None if self.config.role_map.is_empty() => self.claimed_role(roles, claims),
            None => None,
        };
        let role = role.ok_or_else(|| CredentialError::NotEntitled(format!("no role for {name}")))?;

        let tenants = match mapping.and_then(|mapping| mapping.tenants.clone()) {
            Some(mapped) => mapped,
            None => self.claimed_tenants(claims, name)?,
        };
        Ok(Grant { role, tenants, mapping })
    }

    /// Without a map, nothing says which of several roles is meant.
    fn claimed_role(self, roles: &'a Roles, claims: &Object) -> Option<&'a Arc<Role>> {
        let claimed = claims.names(&self.config.role_claim);
        let known: Vec<_> = roles.iter().filter(|role| claimed.contains(&role.name())).collect();
        match known[..] {
            [role] => Some(role),
            _ => None,
        }
    }

    fn claimed_tenants(self, claims: &Object, name: &str) -> Result<Tenants, CredentialError> {
        let Self { section, config } = self;
        match Tenants::parse(&claims.names(&config.tenants_claim)) {
            Ok(Tenants::All) if !config.allow_all_tenants => Err(CredentialError::NotEntitled(format!(
                "{name} claims all tenants, and {section}.allow_all_tenants is off"
            ))),
            Ok(tenants) => Ok(tenants),
            Err(_) => Err(CredentialError::NotEntitled(format!("no valid tenant for {name}"))),
        }
    }
}

/// Refuses an unverified address. Where people choose their own, anybody could take a colleague's.
pub(super) fn check_email(claims: &Object) -> Result<(), CredentialError> {
    if claims.get(EMAIL_VERIFIED).is_some_and(|flag| *flag == false || *flag == "false") {
        let address = shown(claims.get(EMAIL));
        return Err(CredentialError::NotEntitled(format!("the provider has not verified the address {address}")));
    }
    Ok(())
}
