//! Clusters of real processes. Each node is a [`Server`] with its own folder and port; all store
//! their blocks in one object store.
//!
//! Invariants:
//! * A node keeps its name through all restarts. A restart gets other ports, unless the node has
//!   its own address in a [`NodeNetwork`]. The [`NodeDirectory`] has the current addresses.
//! * The address of a stopped node refuses connections. Its former port may belong to another test.
//! * Every cluster has its own label, so clusters of tests that run at the same time never join.
//! * All processes are killed when the [`Cluster`] is dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::ExitStatus;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;

use crate::cluster_permit::ClusterPermit;
use crate::port::ReservedPort;
use crate::s3::S3Server;
use crate::server::{self, WIDE_LIMITS};
use crate::{Client, Server, ServerConfig, eventually};

/// Role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Ingester and querier in one.
    All,
    /// Stores lines; answers queries as well.
    Ingester,
    /// Stores nothing.
    Querier,
}

impl Role {
    /// Value of `--target`.
    #[must_use]
    pub const fn target(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::Ingester => "ingester",
            Self::Querier => "querier",
        }
    }
}

/// Configuration: settings by section, each a line of YAML.
#[derive(Clone, Debug, Default)]
pub struct Settings(BTreeMap<String, Vec<String>>);

impl Settings {
    /// The defaults, but for [`WIDE_LIMITS`].
    #[must_use]
    pub fn with_wide_limits() -> Self {
        WIDE_LIMITS.lines().skip(1).fold(Self::default(), |settings, line| settings.set("limits_config", line.trim()))
    }

    /// Wide limits, and a write-ahead log that is not synced: no test of a cluster simulates a
    /// power failure.
    #[must_use]
    pub fn new() -> Self {
        Self::with_wide_limits()
            .set("ingester", "wal: {sync: os, segment_mb: 1, keep_mb: 64}")
            .set("ingester", "log_memory_mb: 32")
            .set("querier", "resume_secret: tailwater-test-resume-secret-0123456789")
            .set("cluster", "secret: tailwater-test-secret")
    }

    /// Adds a setting to a section, or replaces the one of the same name.
    #[must_use]
    pub fn set(mut self, section: &str, line: &str) -> Self {
        let name = |line: &str| line.split(':').next().unwrap_or_default().to_owned();
        let lines = self.0.entry(section.to_owned()).or_default();
        lines.retain(|there| name(there) != name(line));
        lines.push(line.to_owned());
        self
    }

    /// The configuration file.
    #[must_use]
    pub fn yaml(&self) -> String {
        let section = |(name, lines): (&String, &Vec<String>)| {
            let lines: String = lines.iter().map(|line| format!("  {line}\n")).collect();
            format!("{name}:\n{lines}")
        };
        self.0.iter().map(section).collect()
    }
}

/// A network in which nodes have their own addresses.
pub trait NodeNetwork: Send {
    /// Address of the `number`th node, and the command that runs a process there.
    fn node_address(&self, number: usize) -> (IpAddr, Vec<String>);
}

/// Name, role and address of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeInfo {
    /// Name of the member.
    pub name: String,
    /// Role of the node, which determines whether it stores lines.
    pub role: Role,
    /// Number of the node, from 1. It stays the same after a restart.
    pub number: u32,
    /// Current address for clients. It refuses connections while the node is stopped.
    pub addr: SocketAddr,
}

/// Addresses of all nodes, shared by everything that sends requests to them.
#[derive(Clone, Debug, Default)]
pub struct NodeDirectory(Arc<Mutex<Vec<NodeInfo>>>);

impl NodeDirectory {
    /// Returns the nodes with these names, in that order; all nodes if `names` is empty.
    #[must_use]
    pub fn find(&self, names: &[String]) -> Vec<NodeInfo> {
        let entries = self.0.lock();
        if names.is_empty() {
            return entries.clone();
        }
        let named = |name: &String| entries.iter().find(|entry| entry.name == *name).cloned();
        names.iter().filter_map(named).collect()
    }

    fn insert(&self, new: NodeInfo) {
        let mut entries = self.0.lock();
        match entries.iter_mut().find(|entry| entry.name == new.name) {
            Some(entry) => *entry = new,
            None => entries.push(new),
        }
    }

    fn set_addr(&self, name: &str, addr: SocketAddr) {
        if let Some(entry) = self.0.lock().iter_mut().find(|entry| entry.name == name) {
            entry.addr = addr;
        }
    }

    fn remove(&self, name: &str) {
        self.0.lock().retain(|entry| entry.name != name);
    }
}

struct Member {
    name: String,
    role: Role,
    number: usize,
    home: ServerConfig,
    server: Option<Server>,
}

/// A running cluster.
pub struct Cluster {
    store: S3Server,
    label: String,
    settings: Settings,
    network: Option<Box<dyn NodeNetwork>>,
    admin_token: Option<String>,
    nodes: Vec<Member>,
    made: usize,
    directory: NodeDirectory,
    /// Stands in for the ports of stopped nodes.
    closed_port: ReservedPort,
    permit: Arc<ClusterPermit>,
}

impl Cluster {
    /// Creates a cluster without nodes.
    #[must_use]
    pub fn new(store: S3Server, settings: Settings) -> Self {
        // Unique on this machine.
        let label = format!("test-{}-{}", std::process::id(), crate::now_ns());
        let directory = NodeDirectory::default();
        Self {
            store,
            label,
            settings,
            network: None,
            admin_token: None,
            nodes: Vec::new(),
            made: 0,
            directory,
            closed_port: ReservedPort::any(),
            permit: ClusterPermit::of_this_test(),
        }
    }

    /// Gives each node its own address in `network`.
    #[must_use]
    pub fn with_network(mut self, network: impl NodeNetwork + 'static) -> Self {
        self.network = Some(Box::new(network));
        self
    }

    /// Sets the token with which [`Self::converge`] reads the members of nodes with access control.
    #[must_use]
    pub fn with_admin_token(mut self, token: &str) -> Self {
        self.admin_token = Some(token.to_owned());
        self
    }

    /// Starts ingesters `i0`, `i1`… and queriers `q0`, `q1`… and waits for [`Self::converge`].
    ///
    /// # Panics
    /// If the cluster does not converge.
    pub async fn start(s3_program: &str, settings: Settings, ingesters: usize, queriers: usize) -> Self {
        let mut cluster = Self::new(S3Server::start(s3_program).await, settings);
        cluster.populate(ingesters, queriers).await;
        cluster
    }

    /// Adds ingesters `i0`, `i1`… and queriers `q0`, `q1`… and waits for [`Self::converge`].
    ///
    /// # Panics
    /// If the cluster does not converge.
    pub async fn populate(&mut self, ingesters: usize, queriers: usize) {
        for number in 0..ingesters {
            self.define(&format!("i{number}"), Role::Ingester, &Settings::default());
        }
        for number in 0..queriers {
            self.define(&format!("q{number}"), Role::Querier, &Settings::default());
        }
        self.start_all().await;
    }

    /// Defines a node without starting it. Its own settings override those of the cluster.
    pub fn define(&mut self, name: &str, role: Role, own: &Settings) {
        let mut settings = self.settings.clone();
        for (section, lines) in &own.0 {
            for line in lines {
                settings = settings.set(section, line);
            }
        }
        for (key, value) in [("node_name", name), ("cluster_label", &self.label)] {
            if !own.0.get("memberlist").is_some_and(|lines| lines.iter().any(|line| line.starts_with(key))) {
                settings = settings.set("memberlist", &format!("{key}: {value}"));
            }
        }
        let mut home = self.store.server_config(&settings.yaml()).arg("--target").arg(role.target());
        let (mut grpc, mut gossip) = ("127.0.0.1:0".to_owned(), "127.0.0.1:0".to_owned());
        if let Some(network) = &self.network {
            let (ip, runner) = network.node_address(self.made);
            home = home.listen_on(SocketAddr::new(ip, 3100)).runner_command(runner);
            (grpc, gossip) = (SocketAddr::new(ip, 9095).to_string(), SocketAddr::new(ip, 7946).to_string());
        }
        home = home.arg("--grpc-listen").arg(grpc).arg("--gossip-listen").arg(gossip);
        self.nodes.push(Member { name: name.to_owned(), role, number: self.made, home, server: None });
        self.made += 1;
    }

    /// Data folder of a node.
    ///
    /// # Panics
    /// If there is no such node.
    #[must_use]
    pub fn data(&self, name: &str) -> &Path {
        self.nodes[self.index_of(name)].home.data()
    }

    /// Replaces the binary of a node from its next start on. The default is the binary under test.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn set_binary(&mut self, name: &str, binary: &Path) {
        let number = self.index_of(name);
        let node = &mut self.nodes[number];
        node.home = node.home.clone().binary(binary);
    }

    /// Gives a node another store with the same URL, from its next start on. `None` ends that.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn set_store(&mut self, name: &str, store: Option<&S3Server>) {
        let number = self.index_of(name);
        let node = &mut self.nodes[number];
        node.home = node.home.clone().env("AWS_ENDPOINT_URL", store.unwrap_or(&self.store).endpoint());
    }

    /// Defines and starts a node, and waits for [`Self::converge`].
    ///
    /// # Panics
    /// If the cluster does not converge.
    pub async fn add(&mut self, name: &str, role: Role) {
        self.define(name, role, &Settings::default());
        self.run(name).await;
        self.converge().await;
    }

    /// Starts every node that does not run, and waits for [`Self::converge`].
    ///
    /// # Panics
    /// If the cluster does not converge.
    pub async fn start_all(&mut self) {
        self.permit.acquire().await;

        let mut seeds = self.seeds();
        let mut starting = Vec::new();
        for number in 0..self.nodes.len() {
            if self.nodes[number].server.is_some() {
                continue;
            }
            let join = |home: &ServerConfig| {
                seeds.iter().fold(home.clone(), |home, seed| home.arg("--join").arg(seed.to_string()))
            };
            let home = join(&self.nodes[number].home);
            if seeds.is_empty() {
                let server = home.launch().await;
                seeds.extend(server.listening().gossip);
                self.on_started(number, server);
            } else {
                starting.push((number, home.spawn()));
            }
        }
        for (number, starting) in starting {
            let server = starting.listening().await;
            self.on_started(number, server);
        }
        self.converge().await;
    }

    /// Starts a node and waits until it listens.
    ///
    /// # Panics
    /// If it runs already or does not start.
    pub async fn run(&mut self, name: &str) {
        self.permit.acquire().await;

        let number = self.index_of(name);
        assert!(self.nodes[number].server.is_none(), "{name} runs");
        let home = self.nodes[number].home.clone();
        let home = self.seeds().iter().fold(home, |home, seed| home.arg("--join").arg(seed.to_string()));
        let server = home.launch().await;
        self.on_started(number, server);
    }

    fn on_started(&mut self, number: usize, server: Server) {
        let node = &mut self.nodes[number];
        let (name, addr) = (node.name.clone(), server.addr());
        self.directory.insert(NodeInfo { name, role: node.role, number: node.number as u32 + 1, addr });
        node.server = Some(server);
    }

    fn on_stopped(&self, name: &str) {
        if self.network.is_none() {
            self.directory.set_addr(name, self.closed_port.addr);
        }
    }

    /// Gossip addresses of the running nodes.
    #[must_use]
    pub fn seeds(&self) -> Vec<SocketAddr> {
        let servers = self.nodes.iter().filter_map(|node| node.server.as_ref());
        servers.filter_map(|server| server.listening().gossip).collect()
    }

    /// Waits until every running node is ready and sees exactly the running nodes as active
    /// members.
    ///
    /// # Panics
    /// After [`crate::DEADLINE`].
    pub async fn converge(&self) {
        let running: BTreeSet<_> = self.running_nodes().map(|(name, _)| name.to_owned()).collect();
        for (name, server) in self.running_nodes() {
            let client = self.admin_token.iter().fold(server.client(), |client, token| client.bearer(token));
            eventually(&format!("{name} to be ready and to know {running:?}"), async || {
                let Ok(ready) = client.try_send("GET", "/ready", &[], bytes::Bytes::new()).await else { return false };
                ready.status == 200 && active_members(&client).await == running
            })
            .await;
        }
    }

    /// Names and servers of the running nodes.
    pub fn running_nodes(&self) -> impl Iterator<Item = (&str, &Server)> {
        self.nodes.iter().filter_map(|node| Some((node.name.as_str(), node.server.as_ref()?)))
    }

    /// The server of a node.
    ///
    /// # Panics
    /// If it does not run.
    #[must_use]
    pub fn server(&self, name: &str) -> &Server {
        let server = self.nodes[self.index_of(name)].server.as_ref();
        server.unwrap_or_else(|| panic!("{name} does not run"))
    }

    /// Client of a node for one tenant, or for several (`a|b`).
    #[must_use]
    pub fn tenant(&self, name: &str, tenant: &str) -> Client {
        self.server(name).tenant(tenant)
    }

    /// Current addresses of the nodes.
    #[must_use]
    pub const fn directory(&self) -> &NodeDirectory {
        &self.directory
    }

    /// The object store.
    pub const fn store(&mut self) -> &mut S3Server {
        &mut self.store
    }

    /// Number of a node, as in [`NodeInfo::number`].
    #[must_use]
    pub fn number(&self, name: &str) -> u32 {
        self.nodes[self.index_of(name)].number as u32 + 1
    }

    /// Sends SIGKILL to a node.
    ///
    /// # Panics
    /// If it had ended before, or had panicked.
    pub async fn kill(&mut self, name: &str) {
        self.take_server(name).kill().await;
        self.on_stopped(name);
    }

    /// Sends SIGKILL to all nodes at once.
    ///
    /// # Panics
    /// If one had ended before, or had panicked.
    pub async fn kill_all(&mut self) {
        let servers: Vec<_> = self.nodes.iter_mut().filter_map(|node| node.server.take()).collect();
        futures_util::future::join_all(servers.into_iter().map(Server::kill)).await;
        self.nodes.iter().for_each(|node| self.on_stopped(&node.name));
    }

    /// Sends SIGTERM to a node and waits for its end.
    ///
    /// # Panics
    /// After [`crate::DEADLINE`].
    pub async fn terminate(&mut self, name: &str) -> (ExitStatus, String) {
        let ended = self.take_server(name).terminate().await;
        self.on_stopped(name);
        ended
    }

    /// Sends SIGSTOP to a node: its connections stay open, but it does nothing.
    ///
    /// # Panics
    /// If it has ended.
    pub async fn pause(&self, name: &str) {
        server::signal(self.server(name).pid(), "STOP").await;
    }

    /// Sends SIGCONT to a node.
    ///
    /// # Panics
    /// If it has ended.
    pub async fn resume(&self, name: &str) {
        server::signal(self.server(name).pid(), "CONT").await;
    }

    /// Removes a stopped node and deletes its folder.
    ///
    /// # Panics
    /// If it runs.
    pub fn forget(&mut self, name: &str) {
        let number = self.index_of(name);
        assert!(self.nodes[number].server.is_none(), "{name} runs");
        self.nodes.remove(number);
        self.directory.remove(name);
    }

    /// Checks that every node runs and none has panicked.
    ///
    /// # Panics
    /// Otherwise, with the log.
    pub fn assert_healthy(&mut self) {
        self.nodes.iter_mut().filter_map(|node| node.server.as_mut()).for_each(Server::assert_healthy);
    }

    fn take_server(&mut self, name: &str) -> Server {
        let number = self.index_of(name);
        self.nodes[number].server.take().unwrap_or_else(|| panic!("{name} does not run"))
    }

    fn index_of(&self, name: &str) -> usize {
        self.nodes.iter().position(|node| node.name == name).unwrap_or_else(|| panic!("no node {name}"))
    }
}

/// Names of the members that a node sees as active and alive, itself included; empty if it does not
/// answer.
pub async fn active_members(client: &Client) -> BTreeSet<String> {
    let Ok(reply) = client.try_send("GET", "/ring?format=json", &[], bytes::Bytes::new()).await else {
        return BTreeSet::new();
    };
    if reply.status != 200 {
        return BTreeSet::new();
    }
    let ring = reply.json();
    let active = |member: &&Value| member["state"] == "active" && member["alive"] == true;
    members(&ring).iter().filter(active).map(|member| crate::client::text(&member["name"])).collect()
}

/// Members in a response of `/ring?format=json`.
fn members(ring: &Value) -> &[Value] {
    ring["members"].as_array().map(Vec::as_slice).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_overridden_by_name() {
        let settings = Settings::default().set("b", "x: 1").set("a", "y: {z: 1}").set("b", "x: 2").set("b", "w: 3");
        assert_eq!(settings.yaml(), "a:\n  y: {z: 1}\nb:\n  x: 2\n  w: 3\n");
    }
}
