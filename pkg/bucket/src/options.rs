//! The settings of a bucket that a configuration can have. They override the environment.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

/// Address and credentials of a bucket. By default everything comes from the environment.
#[derive(Clone, Debug, Default)]
pub struct BucketOptions {
    /// Endpoint such as `http://127.0.0.1:9000`; by default the provider's.
    pub endpoint: Option<String>,
    /// S3 region.
    pub region: Option<String>,
    /// S3 access key.
    pub access_key_id: Option<String>,
    /// Secret of the access key.
    pub secret_access_key: Option<Secret>,
    /// File with further certificates to trust for S3.
    pub ca_file: Option<PathBuf>,
    /// True if endpoints without TLS are allowed.
    pub allow_http: Option<bool>,
    /// True if S3 URLs have the bucket in the path (the default) instead of the host name.
    pub path_style: Option<bool>,
    /// True if an endpoint of S3 may have `http://`, and never gets the bucket into its host name.
    pub takes_endpoint_as_given: bool,
    /// Further settings of the URL's backend.
    pub backend: BTreeMap<BackendOption, Secret>,
}

/// A setting of a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackendOption {
    /// Endpoint of Google or Azure. One with `http://` is allowed.
    Endpoint,
    /// `true`: accept any certificate of the service.
    SkipVerification,
    /// File with further certificate authorities (PEM).
    S3CaFile,
    /// Token of temporary credentials.
    S3SessionToken,
    /// Server-side encryption: `AES256` or `aws:kms`.
    S3Encryption,
    /// Key for `aws:kms`.
    S3KmsKeyId,
    /// Key of a service account (JSON).
    GoogleServiceAccount,
    /// Name of the storage account.
    AzureAccount,
    /// Key of the storage account.
    AzureKey,
    /// Shared access signature.
    AzureSignature,
    /// ID of a service principal or managed identity.
    AzureClientId,
    /// Secret of a service principal.
    AzureClientSecret,
    /// Directory of a service principal.
    AzureTenantId,
    /// URL of the login service.
    AzureAuthority,
    /// `true`: the configuration asks for an identity, so no key of Azure's command replaces it.
    AzureIdentity,
}

impl BackendOption {
    /// The key of `object_store`, if it has one.
    pub(crate) fn key(self) -> Option<&'static str> {
        Some(match self {
            Self::Endpoint | Self::S3CaFile | Self::AzureIdentity => return None,
            Self::SkipVerification => "allow_invalid_certificates",
            Self::S3SessionToken => "aws_session_token",
            Self::S3Encryption => "aws_server_side_encryption",
            Self::S3KmsKeyId => "aws_sse_kms_key_id",
            Self::GoogleServiceAccount => "google_service_account_key",
            Self::AzureAccount => "azure_storage_account_name",
            Self::AzureKey => "azure_storage_account_key",
            Self::AzureSignature => "azure_storage_sas_key",
            Self::AzureClientId => "azure_client_id",
            Self::AzureClientSecret => "azure_client_secret",
            Self::AzureTenantId => "azure_tenant_id",
            Self::AzureAuthority => "azure_authority_host",
        })
    }
}

impl BucketOptions {
    pub(crate) fn backend_option(&self, option: BackendOption) -> Option<&str> {
        self.backend.get(&option).map(|Secret(value)| value.as_str())
    }

    /// The endpoint of Google or Azure.
    pub(crate) fn backend_endpoint(&self) -> Option<&str> {
        self.endpoint.as_deref().or(self.backend_option(BackendOption::Endpoint))
    }
}

/// A string that is hidden in debug output.
#[derive(Clone)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}
