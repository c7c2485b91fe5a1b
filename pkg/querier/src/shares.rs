//! Room for concurrent requests, of which no tenant gets more than half.

use std::collections::HashMap;

use parking_lot::Mutex;
use tailwater_model::TenantId;

/// A number of places that all tenants share.
#[derive(Debug)]
pub struct Shares {
    places: usize,
    /// Has no entry of zero.
    taken: Mutex<HashMap<TenantId, usize>>,
}

/// One place for each of some tenants, until it is dropped.
#[derive(Debug)]
pub struct Share<'a> {
    shares: &'a Shares,
    tenants: Vec<TenantId>,
}

impl Shares {
    /// Creates this number of free places.
    pub fn new(places: usize) -> Self {
        Self { places, taken: Mutex::default() }
    }

    /// Takes a place for each tenant. Returns `None` if too few are free, or a tenant has its half.
    pub fn take(&self, tenants: Vec<TenantId>) -> Option<Share<'_>> {
        let mut taken = self.taken.lock();
        let has_half = |tenant: &TenantId| taken.get(tenant).is_some_and(|count| *count >= self.places / 2);
        if taken.values().sum::<usize>() + tenants.len() > self.places || tenants.iter().any(has_half) {
            return None;
        }

        for tenant in &tenants {
            *taken.entry(tenant.clone()).or_default() += 1;
        }
        Some(Share { shares: self, tenants })
    }
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        let mut taken = self.shares.taken.lock();
        for tenant in &self.tenants {
            if let Some(count) = taken.remove(tenant)
                && count > 1
            {
                taken.insert(tenant.clone(), count - 1);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_tenant_leaves_room_for_others() {
        let shares = Shares::new(2);
        let take = |tenant: &str| shares.take(vec![TenantId::parse(tenant).unwrap()]);

        let first = take("a").unwrap();
        assert!(take("a").is_none());
        let _second = take("b").unwrap();
        assert!(take("c").is_none());

        drop(first);
        assert!(take("a").is_some());
    }
}
