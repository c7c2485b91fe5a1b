//! A hub with a manual clock and a folder of its own, and records for it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::registry::Registry;
use tailwater_cluster::{Member, MemberState, Members, Role};
use tailwater_config::Config;
use tailwater_model::{Clock, ManualClock, Timestamp};
use tailwater_sessions::protocol::Hello;
use tailwater_sessions::{AgentKey, Feedback, Filter, Session, Target, Terms, Versioned, Volume};
use tempfile::TempDir;
use tokio::sync::watch;

use super::{ALONE, Hub, Urgency};

/// The length of the leases of viewers.
pub(super) const IDLE: Duration = Duration::from_secs(60);

pub(super) fn at(seconds: u64) -> Timestamp {
    Timestamp(0).saturating_add(Duration::from_secs(seconds))
}

/// A session of the agent `a` in the tenant `t` that runs from second 0 to 300.
pub(super) fn session(id: &str) -> Session {
    Session {
        id: id.to_owned(),
        tenant: "t".to_owned(),
        target: Target::Agent { id: "a".to_owned(), name: "name".to_owned() },
        owner: None,
        reason: None,
        first_filter: Filter::default(),
        scope: String::new(),
        hides_text: false,
        history_seconds: 0,
        position: None,
        secret: "secret".to_owned(),
        started_at: at(0),
        waits: false,
        terms: Versioned::new(ALONE, Terms { expires_at: at(300), ..Terms::default() }),
        end: None,
        viewers: Default::default(),
        was_viewed: false,
        viewed: Volume::default(),
        feedback: Versioned::new(ALONE, Feedback::default()),
    }
}

pub(super) fn filter(pattern: &str) -> Filter {
    Filter::parse(&serde_json::json!({ "pattern": pattern })).unwrap()
}

/// Members that are alive. Nothing connects to their addresses.
pub(crate) fn members(names: &[&str]) -> Arc<Members> {
    let address = SocketAddr::from(([127, 0, 0, 1], 0));
    let member = |name: &&str| Member {
        name: (*name).to_owned(),
        generation: 1,
        role: Role::All,
        state: MemberState::Active,
        zone: None,
        version: String::new(),
        protocol: 1,
        max_block_version: 1,
        http: String::new(),
        grpc: address,
        gossip: address,
        logs: Vec::new(),
        flushed: None,
        store: None,
        lacks_store: false,
        health: None,
        tokens: None,
        replicas: None,
        floor: None,
        has_ruler: false,
        alive: true,
    };
    Arc::new(Members::from(names.iter().map(member).collect::<Vec<_>>()))
}

pub(super) struct Setup {
    pub(super) hub: Arc<Hub>,
    pub(super) config: Config,
    pub(super) clock: Arc<ManualClock>,
    _folder: TempDir,
}

fn open(config: &Config, clock: &Arc<ManualClock>) -> Arc<Hub> {
    Hub::open(config, &(Arc::clone(clock) as Arc<dyn Clock>), &mut Registry::default())
}

impl Setup {
    pub(super) fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut config = Config { data_dir: folder.path().into(), ..Config::default() };
        config.sessions.idle_timeout = IDLE;

        let clock = Arc::new(ManualClock::new(at(0)));
        Self { hub: open(&config, &clock), config, clock, _folder: folder }
    }

    /// A hub that has the [`session`] with the ID `s`.
    pub(super) fn with_session() -> Self {
        let setup = Self::new();
        setup.insert(session("s"));
        setup
    }

    /// Replaces the hub by one that knows only the file.
    pub(super) fn restart(&mut self) {
        self.hub = open(&self.config, &self.clock);
    }

    /// Makes the hub a member of a cluster. Returns the source of its members.
    pub(super) fn join(&self, name: &str, alive: &[&str]) -> watch::Sender<Arc<Members>> {
        let (gossip, members) = watch::channel(members(alive));
        self.hub.membership.set((name.to_owned(), members)).unwrap();
        gossip
    }

    pub(super) fn insert(&self, session: Session) {
        self.hub.change(Urgency::Now, |table| table.insert_session(session));
    }

    /// Connects the on-demand agent `a` to this member.
    pub(super) fn connect_agent(&self) {
        self.hub.change(Urgency::Now, |table| {
            table.update_agent(&AgentKey::new("t", "a"), |agent| {
                agent.connect(&Hello::default(), self.hub.member(), 0, self.clock.now());
            });
        });
    }

    /// The present record of the session `s`.
    pub(super) fn session(&self) -> Session {
        self.hub.read(|table| table.session("s").unwrap().clone())
    }

    pub(super) fn advance(&self, seconds: u64) {
        self.clock.advance(Duration::from_secs(seconds));
    }
}
