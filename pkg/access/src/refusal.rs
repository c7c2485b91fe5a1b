//! The reasons for refusing a credential.
//!
//! Invariant: a [`Fault`] is for the operator. Its text contains no credential, and no sender
//! learns it.

use tailwater_model::Timestamp;

/// The reason for refusing a credential. Only the holder of a real one learns more than `Invalid`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CredentialError {
    /// The form, ID, secret, signature or a claim is wrong.
    Invalid(Fault),
    /// It expired at this time.
    Expired(Timestamp),
    /// It is revoked.
    Revoked,
    /// A valid JWT gives no role or no tenant. The text says which.
    NotEntitled(String),
}

impl CredentialError {
    /// Creates the error of an invalid credential.
    #[must_use]
    pub fn invalid(cause: Cause, detail: impl Into<String>) -> Self {
        Self::Invalid(Fault { cause, detail: detail.into() })
    }

    /// The check that has failed.
    #[must_use]
    pub fn cause(&self) -> Cause {
        match self {
            Self::Invalid(fault) => fault.cause,
            Self::Expired(_) => Cause::Expired,
            Self::Revoked => Cause::Revoked,
            Self::NotEntitled(_) => Cause::NotEntitled,
        }
    }
}

/// The defect of an invalid credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The check that has failed.
    pub cause: Cause,
    /// The values that were found, and the setting that concerns them.
    pub detail: String,
}

/// The check that a credential has failed. Later checks are greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// It exceeds the limit of its size.
    TooLarge,
    /// It has the form of no credential.
    Malformed,
    /// The tokens file lacks its ID.
    UnknownToken,
    /// The tokens file has its ID with another hash.
    WrongSecret,
    /// The `typ` or `crit` of a JWT is not supported.
    Header,
    /// No configured issuer has its `iss`.
    Issuer,
    /// Its `aud` does not name this server.
    Audience,
    /// Its `alg` is not supported or allowed, or the issuer has no such key.
    Algorithm,
    /// The issuer has no key with its `kid`.
    UnknownKey,
    /// A cookie or ticket stems from a key or token that this server does not have.
    UnknownSigner,
    /// The signature is wrong.
    Signature,
    /// A required claim is missing or unusable.
    Claim,
    /// Its time is over.
    Expired,
    /// Its `nbf` or `iat` lies ahead.
    NotYetValid,
    /// It is valid for longer than allowed.
    Lifetime,
    /// It is revoked.
    Revoked,
    /// It gives no role or no tenant.
    NotEntitled,
}

impl Cause {
    /// All causes, in their order.
    pub const ALL: [Self; 17] = [
        Self::TooLarge,
        Self::Malformed,
        Self::UnknownToken,
        Self::WrongSecret,
        Self::Header,
        Self::Issuer,
        Self::Audience,
        Self::Algorithm,
        Self::UnknownKey,
        Self::UnknownSigner,
        Self::Signature,
        Self::Claim,
        Self::Expired,
        Self::NotYetValid,
        Self::Lifetime,
        Self::Revoked,
        Self::NotEntitled,
    ];

    /// The name in the log and in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::TooLarge => "too_large",
            Self::Malformed => "malformed",
            Self::UnknownToken => "unknown_token",
            Self::WrongSecret => "wrong_secret",
            Self::Header => "header",
            Self::Issuer => "issuer",
            Self::Audience => "audience",
            Self::Algorithm => "algorithm",
            Self::UnknownKey => "unknown_key",
            Self::UnknownSigner => "unknown_signer",
            Self::Signature => "signature",
            Self::Claim => "claim",
            Self::Expired => "expired",
            Self::NotYetValid => "not_yet_valid",
            Self::Lifetime => "lifetime",
            Self::Revoked => "revoked",
            Self::NotEntitled => "not_entitled",
        }
    }

    /// Returns true if the sender may have tried a secret. With any other cause, the secret was
    /// right or was never compared.
    #[must_use]
    pub fn may_be_guess(self) -> bool {
        matches!(self, Self::Malformed | Self::UnknownToken | Self::WrongSecret | Self::Signature)
    }
}
