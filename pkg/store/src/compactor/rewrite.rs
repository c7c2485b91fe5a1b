//! Rewrite of blocks: merges them and omits expired and deleted entries.
//!
//! [`super::merge`] writes version 1 and [`super::regroup`] version 2. Entries that are in version
//! 2 stay there, whatever the options say.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tailwater_model::Labels;

use super::merge::PageMerge;
use super::regroup::Regroup;
use crate::Error;
use crate::block::{BlockOptions, BlockVersion, BuiltBlock, SequentialReader, StripeExtent};
use crate::deletes::DeleteFilter;

/// Options of a rewrite.
pub(super) struct RewriteOptions {
    /// Options for written blocks.
    pub(super) block: BlockOptions,
    /// Size of the lines and metadata after which a block ends, in bytes.
    pub(super) block_bytes: u64,
}

/// Filter of retained entries.
pub(super) struct RewriteFilter {
    /// Returns true for retained streams.
    pub(super) keeps: Box<dyn Fn(&Labels) -> bool + Send>,
    /// Matches deleted lines.
    pub(super) eraser: Option<DeleteFilter>,
}

impl RewriteFilter {
    /// Creates a filter that retains all entries.
    pub(super) fn nothing() -> Self {
        Self { keeps: Box::new(|_| true), eraser: None }
    }
}

/// Number and size of omitted entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Dropped {
    /// Number of lines.
    pub(super) lines: u64,
    /// Size of the lines in bytes.
    pub(super) bytes: u64,
    /// Number of these lines that were duplicates.
    pub(super) repeated: u64,
}

/// Rewrite in progress.
pub(super) enum Rewrite {
    Pages(Box<PageMerge>),
    Groups(Box<Regroup>),
}

impl Rewrite {
    /// Creates a rewrite. Setting `cancel` ends it with an error. Requires a tokio runtime.
    pub(super) fn new(
        inputs: Vec<SequentialReader>,
        filter: RewriteFilter,
        options: RewriteOptions,
        cancel: Arc<AtomicBool>,
    ) -> Self {
        let versions = inputs.iter().map(|input| input.footer.version());
        match versions.fold(options.block.version, BlockVersion::max) {
            BlockVersion::V1 => Self::Pages(Box::new(PageMerge::new(inputs, filter, options, cancel))),
            BlockVersion::V2 => Self::Groups(Box::new(Regroup::new(inputs, filter, options, cancel))),
        }
    }

    /// Returns the entries omitted so far.
    pub(super) fn dropped(&self) -> Dropped {
        match self {
            Self::Pages(merge) => merge.dropped,
            Self::Groups(regroup) => regroup.dropped,
        }
    }

    /// Returns, at the end, the extents with which all stripes of the inputs have stayed whole.
    pub(super) fn kept_stripes(&self) -> HashSet<StripeExtent> {
        match self {
            Self::Pages(_) => HashSet::new(),
            Self::Groups(regroup) => regroup.kept_stripes(),
        }
    }

    /// Returns the index of the input that caused an error because it is damaged.
    pub(super) fn unreadable(&self) -> Option<usize> {
        match self {
            Self::Pages(merge) => merge.unreadable,
            Self::Groups(regroup) => regroup.unreadable,
        }
    }

    /// Returns the next block, or `None` at the end. Blocks the thread.
    ///
    /// # Errors
    /// An input cannot be read, encoding fails, or the rewrite was cancelled.
    pub(super) fn next_block(&mut self) -> Result<Option<BuiltBlock>, Error> {
        match self {
            Self::Pages(merge) => merge.next_block(),
            Self::Groups(regroup) => regroup.next_block(),
        }
    }
}
