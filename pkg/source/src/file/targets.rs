//! The patterns of a job, which change with its discovery.

use std::sync::Arc;

use tokio::sync::watch;

use super::tracked::Status;
use super::{Files, Pattern};
use crate::NoticeKind;
use crate::context::Context;
use crate::scrape::FileTarget;

pub(crate) struct Targets {
    pub(super) context: Arc<Context>,
    updates: watch::Receiver<Vec<FileTarget>>,
    is_known: bool,
}

impl Targets {
    pub(crate) fn new(context: Arc<Context>, updates: watch::Receiver<Vec<FileTarget>>) -> Self {
        Self { context, updates, is_known: false }
    }

    pub(super) fn key_prefix(&self) -> String {
        format!("{}#file#", self.context.key)
    }

    /// The patterns, if they have changed since the last call.
    pub(super) fn changed(&mut self) -> Option<Vec<(Pattern, Arc<Context>)>> {
        let targets = self.updates.borrow_and_update();
        let context = &self.context;
        if self.is_known && !targets.has_changed() {
            return None;
        }

        self.is_known = true;
        context.mark_started();
        let compile = |FileTarget { path, exclude, labels }: &FileTarget| match Pattern::exact(path, exclude) {
            Ok(pattern) => Some((pattern, context.of_target(path.clone(), labels.clone()))),
            Err(what) => {
                context.sink.notify(NoticeKind::Error, path, format!("is no valid pattern: {what}"));
                None
            }
        };
        Some(targets.iter().filter_map(compile).collect())
    }
}

impl Files {
    /// Takes the present targets. A file whose target is gone is read to its end, like a rotated
    /// one.
    pub(super) fn update_targets(&mut self) {
        let Some(sources) = self.targets.as_mut().and_then(Targets::changed) else { return };
        self.sources = sources;
        self.undecided.retain_mut(|file| {
            let source = self.sources.iter().position(|(pattern, _)| pattern.matches(&file.origin));
            file.source = source.unwrap_or_default();
            source.is_some()
        });
        for file in self.tracked.iter_mut().filter(|file| matches!(file.status, Status::Listed | Status::Unlisted)) {
            // A file that has lost all targets is read to its end for all of them.
            if self.sources.iter().any(|(pattern, _)| pattern.matches(file.origin())) {
                file.is_shared = false;
            }
            if let Some((_, context)) = self.sources.iter().find(|(pattern, _)| pattern.matches(file.origin()))
                && context.target != file.context.target
                && file.location.exists()
            {
                file.close();
                file.context = Arc::clone(context);
                file.version = None;
            }
        }
        self.track_saved();
    }
}
