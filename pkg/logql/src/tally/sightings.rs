//! The times at which each service has written one message.

use std::collections::BTreeMap;
use std::time::Duration;

use tailwater_model::Timestamp;

/// Memory of a service besides its name, and of an episode, in bytes.
const SERVICE_MEMORY: usize = 256;
const EPISODE_MEMORY: usize = 48;

/// Some lines, each of which is within a window of the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Episode {
    /// The earliest timestamp.
    pub first: Timestamp,
    /// The latest timestamp.
    pub last: Timestamp,
}

/// The episodes of a message. They do not depend on the order in which lines are added.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sightings {
    pub(super) window: Duration,
    /// Sorted by name. For each service, the last times by the first ones.
    services: Vec<(Box<str>, BTreeMap<Timestamp, Timestamp>)>,
    /// In bytes.
    pub(super) memory: usize,
}

impl Sightings {
    /// Returns each episode with its service. Those of one service are more than a window apart.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Episode)> {
        self.services.iter().flat_map(|(service, episodes)| {
            episodes.iter().map(|(first, last)| (&**service, Episode { first: *first, last: *last }))
        })
    }

    pub(super) fn add(&mut self, service: &str, mut episode: Episode, window: Duration) {
        self.window = window;
        let index = self.services.binary_search_by(|(known, _)| (**known).cmp(service)).unwrap_or_else(|index| {
            self.services.insert(index, (service.into(), BTreeMap::new()));
            self.memory += SERVICE_MEMORY + service.len();
            index
        });

        let episodes = &mut self.services[index].1;
        while let Some((&first, last)) = episodes.range_mut(..=episode.last.saturating_add(window)).next_back()
            && last.saturating_add(window) >= episode.first
        {
            episode.last = episode.last.max(*last);
            if first <= episode.first {
                *last = episode.last;
                return;
            }
            episodes.remove(&first);
            self.memory -= EPISODE_MEMORY;
        }
        episodes.insert(episode.first, episode.last);
        self.memory += EPISODE_MEMORY;
    }
}
