//! The part of the loaded lines that is on the screen, and the lines that the user has chosen.

use tailwater_model::Timestamp;

use crate::line::Place;

/// The part of a paused view that stays in place.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PausedView {
    /// The last line on the screen.
    pub(crate) bottom: Place,
    pub(crate) cursor: Option<Place>,
    /// The lines that had arrived when the pause began.
    pub(crate) arrived: u64,
    /// Rows of the opened entry that are scrolled away.
    pub(crate) entry_scroll: usize,
}

impl PausedView {
    pub(super) fn new(bottom: Place, arrived: u64) -> Self {
        Self { bottom, cursor: None, arrived, entry_scroll: 0 }
    }
}

/// The position at which a line appears that was not on the screen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Alignment {
    NearestEdge,
    Centre,
}

/// A line that the next frame must show.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reveal {
    pub(crate) place: Place,
    pub(crate) alignment: Alignment,
}

#[derive(Clone, Copy, Debug)]
struct VisibleLines {
    first: Place,
    last: Place,
}

#[derive(Default)]
pub(crate) struct Viewport {
    /// `None` while the view follows the newest line.
    pub(crate) paused: Option<PausedView>,
    /// The time of the last line on the screen when the user last paused a live view.
    pub(crate) paused_at: Option<Timestamp>,
    pub(crate) reveal: Option<Reveal>,
    /// The entry that shows all its lines and fields.
    pub(crate) opened: Option<Place>,
    /// The end of the selection that is not the cursor.
    pub(crate) selected: Option<Place>,
    /// The line of each row of the screen that has one.
    pub(crate) rows: Vec<Option<Place>>,
    visible: Option<VisibleLines>,
}

impl Viewport {
    pub(crate) fn is_paused(&self) -> bool {
        self.paused.is_some()
    }

    pub(crate) fn cursor(&self) -> Option<Place> {
        self.paused?.cursor
    }

    pub(crate) fn hide_cursor(&mut self) {
        if let Some(paused) = &mut self.paused {
            paused.cursor = None;
        }
    }

    /// Returns the place around which a paused view keeps and loads lines.
    pub(crate) fn anchor(&self) -> Option<Place> {
        self.paused.map(|paused| paused.bottom)
    }

    pub(super) fn first_visible(&self) -> Option<Place> {
        self.visible.map(|visible| visible.first)
    }

    pub(super) fn last_visible(&self) -> Option<Place> {
        self.visible.map(|visible| visible.last)
    }

    /// Records the lines that a frame has shown.
    pub(crate) fn set_visible(&mut self, first: Place, last: Place) {
        self.visible = Some(VisibleLines { first, last });
        if let Some(paused) = &mut self.paused {
            paused.bottom = last;
        }
    }

    /// Forgets the places in a window that is replaced.
    pub(super) fn forget_lines(&mut self) {
        self.opened = None;
        self.selected = None;
        self.visible = None;
        if let Some(paused) = &mut self.paused {
            paused.bottom = Place::BEFORE_ALL;
        }
    }
}
