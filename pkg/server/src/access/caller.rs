//! The caller of a request that has been admitted.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use tailwater_access::{Identity, Method, Right};
use tailwater_model::{TenantId, TenantIds, Timestamp};
use tailwater_visibility::Views;

use super::signed::SignIn;
use crate::api_error::ApiError;

/// The place of a credential in its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Via {
    /// A header, a parameter or a body has the token itself.
    Request,
    Ticket,
    Cookie,
    /// The token of `tailwater login`: the statement of a cookie, in the place of a token.
    Login,
}

/// A caller with a verified credential.
#[derive(Clone, Debug)]
pub(crate) struct Authenticated {
    pub(crate) identity: Arc<Identity>,
    pub(super) via: Via,
    pub(super) address: IpAddr,
    /// The user of basic authentication, if it is a valid tenant ID.
    pub(crate) user: Option<TenantId>,
    /// The sign-in behind a cookie, or behind a ticket that a cookie has asked for.
    pub(super) sign_in: Option<SignIn>,
}

impl Authenticated {
    /// The time at which the credential or the sign-in ends.
    pub(crate) fn expires(&self) -> Option<Timestamp> {
        self.identity.expires.into_iter().chain(self.sign_in.map(|sign_in| sign_in.until)).min()
    }
}

/// The sender of a request. Without access control that is anybody, who may do everything.
#[derive(Clone, Debug)]
pub(crate) struct Caller(Option<Authenticated>);

impl Caller {
    pub(super) fn anybody() -> Self {
        Self(None)
    }

    /// The server itself, for work that returns no lines to anybody.
    pub(crate) fn server() -> Self {
        Self(None)
    }

    pub(super) fn authenticated(caller: Authenticated) -> Self {
        Self(Some(caller))
    }

    /// `None` without access control.
    pub(crate) fn credential(&self) -> Option<&Authenticated> {
        self.0.as_ref()
    }

    pub(crate) fn may(&self, right: Right) -> bool {
        self.0.as_ref().is_none_or(|caller| caller.identity.role.has(right))
    }

    /// The views of tenants that [`crate::tenancy::Tenancy`] has granted.
    pub(crate) fn views(&self, tenants: TenantIds) -> Views {
        match &self.0 {
            Some(caller) => caller.identity.role.views(tenants),
            None => Views::unrestricted(tenants),
        }
    }

    /// The issuer of the caller's JWT.
    pub(crate) fn issuer(&self) -> Option<&str> {
        self.0.as_ref()?.identity.issuer.as_deref()
    }

    /// Returns true if a record with this [`Caller::principal`] and issuer is the caller's. Records
    /// of release 0.2.0 name no issuer, and belong to the principal of any.
    pub(crate) fn is(&self, principal: &str, issuer: Option<&str>) -> bool {
        self.principal().as_deref() == Some(principal) && (issuer.is_none() || issuer == self.issuer())
    }

    /// The name of the caller in records. It is unique only within [`Caller::issuer`], and outlasts
    /// the rotation of that issuer's keys.
    pub(crate) fn principal(&self) -> Option<String> {
        let identity = &self.0.as_ref()?.identity;
        Some(match identity.method {
            Method::Token => identity.credential.clone(),
            Method::Jwt | Method::Oidc => format!("{} {}", identity.role.name(), identity.name),
        })
    }

    /// A text that is equal for the requests of one token, or of one person with JWTs.
    pub(crate) fn owner(&self) -> Option<String> {
        let identity = &self.0.as_ref()?.identity;
        Some(match identity.method {
            Method::Token => identity.credential.clone(),
            Method::Jwt | Method::Oidc => {
                let issuer = self.issuer().unwrap_or_default();
                format!("{} {issuer:?} {} {}", identity.anchor.short(), identity.role.name(), identity.name)
            }
        })
    }
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        parts
            .extensions
            .remove()
            .ok_or_else(|| ApiError::internal("the endpoint is unauthenticated, and has no caller"))
    }
}

#[cfg(test)]
impl Caller {
    pub(crate) const WITHOUT_ACCESS_CONTROL: Self = Self(None);
}
