//! The groups of rules and the saved views that a caller may see and change.

use tailwater_model::TenantId;

/// A caller, as far as that decides on the rules and saved views of a tenant.
#[derive(Clone, Debug)]
pub struct Scope {
    /// Its tenant.
    pub tenant: TenantId,
    /// Its role. `None` without access control.
    pub role: Option<String>,
    /// True if the role sees only some lines. It then has only its own groups and saved views,
    /// because alerts and filters have the content of lines.
    pub is_restricted: bool,
}

impl Scope {
    /// Returns true if the caller may see and change what belongs to this role.
    #[must_use]
    pub fn has(&self, owner: Option<&str>) -> bool {
        !self.is_restricted || owner == self.role.as_deref()
    }
}
