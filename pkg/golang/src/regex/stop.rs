//! Ends the compilation of many patterns whose result nobody awaits.
//!
//! Patterns are compiled deep within parsers, pipelines and templates, so the flag belongs to the
//! thread.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

thread_local! {
    static STOP: RefCell<Option<Arc<AtomicBool>>> = const { RefCell::new(None) };
}

/// Runs `work`. Once `stop` is set, every pattern is refused in it, so its result must be
/// discarded.
pub fn compile_until<T>(stop: Arc<AtomicBool>, work: impl FnOnce() -> T) -> T {
    let _outer = RestoreOnDrop(STOP.replace(Some(stop)));
    work()
}

pub(super) fn is_stopped() -> bool {
    STOP.with_borrow(|stop| stop.as_ref().is_some_and(|stop| stop.load(Ordering::Relaxed)))
}

struct RestoreOnDrop(Option<Arc<AtomicBool>>);

impl Drop for RestoreOnDrop {
    fn drop(&mut self) {
        STOP.set(self.0.take());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::regex::validate;

    #[test]
    fn patterns_are_refused_only_within_stopped_work() {
        assert!(compile_until(Arc::new(false.into()), || validate("a")).is_ok());
        assert!(compile_until(Arc::new(true.into()), || validate("a")).is_err());
        assert!(validate("a").is_ok());
    }
}
