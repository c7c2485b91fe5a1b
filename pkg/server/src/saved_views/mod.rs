//! The saved views of all tenants in the store (docs/formats/views.md).
//!
//! Invariants:
//! * Nothing is cached, so every member answers with the last change of any other.
//! * An object that is damaged or of a newer version is never replaced.

pub(crate) mod api;

use axum::http::StatusCode;
use tailwater_config::Config;
use tailwater_model::{TenantId, Timestamp};
use tailwater_store::catalog::names::saved_views_path;
use tailwater_store::objects::{Objects, Options};
use tailwater_store::record::{self, Stored};
use tailwater_views::{Change, Collection, Editor, Error, Outcome, UnrestrictedRoles};

use crate::access::CodedError;
use crate::storage::Storage;

const NOT_SHARED: &str = "the members of this cluster share no bucket that could keep views; set storage.url to one";
const IN_MEMORY: &str = "this server has no store, so its views last only until it stops";

pub(crate) struct SavedViews {
    /// `None` if there is no place that all members see.
    objects: Option<Objects>,
    warning: Option<&'static str>,
    unrestricted_roles: UnrestrictedRoles,
}

impl SavedViews {
    pub(crate) fn new(config: &Config, storage: &Storage) -> Self {
        let mut unrestricted_roles = UnrestrictedRoles::new();
        for role in config.roles().unwrap_or_default().iter().filter(|role| role.restriction().is_none()) {
            unrestricted_roles.insert(role.name().to_owned());
        }

        let (objects, warning) = match storage.objects() {
            _ if !storage.is_shared(config) => (None, Some(NOT_SHARED)),
            Some(objects) => (Some(objects.clone()), None),
            None => (Objects::open("memory:", &Options::default()).ok(), Some(IN_MEMORY)),
        };
        Self { objects, warning, unrestricted_roles }
    }

    fn writable(&self) -> Result<&Objects, CodedError> {
        let objects = self.objects.as_ref().filter(|objects| !objects.read_only());
        let reason = self.warning.unwrap_or("this server only reads its store");
        objects.ok_or_else(|| CodedError::new(StatusCode::NOT_IMPLEMENTED, "no_store", reason))
    }

    async fn read(&self, tenant: &TenantId) -> Result<Collection, CodedError> {
        let Some(objects) = &self.objects else { return Ok(Collection::default()) };
        let found = record::read(objects, &saved_views_path(tenant)).await.map_err(|error| unavailable(&error))?;
        Ok(found.unwrap_or_default())
    }

    /// Makes a change, and returns the views after it. `audit` runs at most once, when the change
    /// has passed all checks.
    async fn change(
        &self,
        editor: &Editor<'_>,
        name: &str,
        change: &Change,
        now: Timestamp,
        audit: impl FnOnce() -> Result<(), CodedError>,
    ) -> Result<Collection, CodedError> {
        let objects = self.writable()?;
        let mut trial = self.read(&editor.scope.tenant).await?;
        if trial.apply(editor, name, change, now)? == Outcome::Unchanged {
            return Ok(trial);
        }
        audit()?;

        let mut result = None;
        let path = saved_views_path(&editor.scope.tenant);
        let update = record::update_known(objects, &path, |stored| {
            let mut views = match stored {
                Stored::Valid(views) => views,
                Stored::Absent => Collection::default(),
                Stored::Damaged => {
                    result = None;
                    return None;
                }
            };
            let outcome = views.apply(editor, name, change, now);
            let written = (outcome == Ok(Outcome::Changed)).then(|| views.clone());
            result = Some(outcome.map(|_| views));
            written
        });
        update.await.map_err(|error| unavailable(&error))?;

        Ok(result.ok_or_else(|| unavailable(&"their object is corrupt"))??)
    }
}

fn unavailable(reason: &dyn std::fmt::Display) -> CodedError {
    CodedError::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", format!("the views are unavailable: {reason}"))
}

impl From<Error> for CodedError {
    fn from(error: Error) -> Self {
        let (status, code) = match &error {
            Error::Invalid(_) => (StatusCode::BAD_REQUEST, "bad_request"),
            Error::TooMany => (StatusCode::BAD_REQUEST, "too_many_views"),
            Error::OtherRole => (StatusCode::FORBIDDEN, "name_taken"),
            Error::NotFound(_) => (StatusCode::NOT_FOUND, "not_found"),
            Error::Exists(_) => (StatusCode::CONFLICT, "exists"),
            Error::Changed(_) => (StatusCode::CONFLICT, "changed"),
            Error::DefaultTaken { .. } => (StatusCode::CONFLICT, "default_taken"),
        };
        Self::new(status, code, error.to_string())
    }
}
