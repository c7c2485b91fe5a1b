//! Network namespaces for nodes, joined by a bridge that can drop packets.
//!
//! Requires Linux, root, `ip` and `tc`; [`TestNetwork::new`] returns what is missing. An HTB queue
//! on the bridge's side of each veth pair drops packets: filters put them into a class without
//! room. Every kernel with `tc` has HTB, and the sender gets no error.
//!
//! Invariants:
//! * Packets to and from the test are never dropped, so the test sees what clients with a sound
//!   network see.
//! * Everything is removed when the [`TestNetwork`] is dropped. Names contain the process id, so
//!   the next test removes the leftovers of a killed one.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::cluster::NodeNetwork;

/// Traffic class whose packets are dropped.
const DROP_CLASS: &str = "1:20";

/// Prefix of all names.
const NAME_PREFIX: &str = "tw";

/// Namespaces of nodes and the bridge between them.
#[derive(Clone)]
pub struct TestNetwork(Arc<Namespaces>);

struct Namespaces {
    /// Name of the bridge, `tw<process id>n<number>`. Namespaces append `-<node>`, veth devices
    /// `v<node>`.
    name: String,
    subnet: u8,
    nodes: usize,
}

impl TestNetwork {
    /// Creates a network for at most 9 nodes.
    ///
    /// # Errors
    /// The missing program or permission.
    pub fn new(nodes: usize) -> Result<Self, String> {
        Self::create(nodes).map_err(|error| format!("it needs root, ip and tc ({})", error.trim()))
    }

    fn create(nodes: usize) -> Result<Self, String> {
        static NETWORK_COUNT: AtomicU32 = AtomicU32::new(0);
        assert!(nodes <= 9, "names have room for one digit");
        remove_stale();
        let number = NETWORK_COUNT.fetch_add(1, Ordering::Relaxed);
        let taken = run("ip", "-4 -o addr show")?;
        let free = |subnet: &u8| !taken.contains(&format!(" 10.213.{subnet}."));
        let first = (std::process::id() % 250) as u8;
        let subnet = (first..250).chain(0..first).find(free).ok_or("no free network in 10.213.0.0/16")?;
        // From here on a failure removes what was created.
        let net =
            Self(Arc::new(Namespaces { name: format!("{NAME_PREFIX}{}n{number}", std::process::id()), subnet, nodes }));
        net.make()?;
        Ok(net)
    }

    fn make(&self) -> Result<(), String> {
        let bridge = &self.0.name;
        run("ip", &format!("link add {bridge} type bridge"))?;
        run("ip", &format!("addr add {}/24 dev {bridge}", self.host_ip()))?;
        run("ip", &format!("link set {bridge} up"))?;
        for node in 0..self.0.nodes {
            let (namespace, veth) = (self.namespace(node), self.veth(node));
            run("ip", &format!("netns add {namespace}"))?;
            run("ip", &format!("link add {veth} type veth peer name eth0 netns {namespace}"))?;
            run("ip", &format!("link set {veth} master {bridge} up"))?;
            run("ip", &format!("-n {namespace} addr add {}/24 dev eth0", self.ip(node)))?;
            run("ip", &format!("-n {namespace} link set eth0 up"))?;
            run("ip", &format!("-n {namespace} link set lo up"))?;
            run("tc", &format!("qdisc add dev {veth} root handle 1: htb default 10"))?;
            for class in ["1:10", DROP_CLASS] {
                run("tc", &format!("class add dev {veth} parent 1: classid {class} htb rate 10gbit quantum 60000"))?;
            }
            run("tc", &format!("qdisc add dev {veth} parent {DROP_CLASS} pfifo limit 0"))?;
        }
        // Verifies that filters work.
        self.drop_packets(50)?;
        self.heal()
    }

    /// Address of the test on the bridge.
    #[must_use]
    pub fn host_ip(&self) -> IpAddr {
        IpAddr::V4(Ipv4Addr::new(10, 213, self.0.subnet, 254))
    }

    /// Address of a node.
    #[must_use]
    pub fn ip(&self, node: usize) -> IpAddr {
        IpAddr::V4(Ipv4Addr::new(10, 213, self.0.subnet, node as u8 + 1))
    }

    /// Drops this percentage of the packets between nodes, at random.
    ///
    /// # Errors
    /// If the kernel does not support the filter.
    pub fn drop_packets(&self, percent: u32) -> Result<(), String> {
        // BPF: loads a random number. Returns 0 (no match) if it is above the bound, otherwise -1
        // (the filter's class).
        let bound = u64::from(u32::MAX) * u64::from(percent) / 100;
        let program = format!("4,32 0 0 4294963256,37 1 0 {bound},6 0 0 4294967295,6 0 0 0");
        for node in 0..self.0.nodes {
            let filter = format!("filter add dev {} parent 1: protocol ip", self.veth(node));
            run("tc", &format!("{filter} prio 1 u32 match ip src {}/32 flowid 1:10", self.host_ip()))?;
            let bytecode = ["prio", "3", "bpf", "bytecode", &program, "flowid", DROP_CLASS];
            run_words("tc", filter.split(' ').chain(bytecode))?;
        }
        Ok(())
    }

    /// Drops all packets from one node to another, but not those of the other direction.
    ///
    /// # Errors
    /// If the kernel does not support the filter.
    pub fn block(&self, from: usize, to: usize) -> Result<(), String> {
        let filter = format!("filter add dev {} parent 1: protocol ip", self.veth(to));
        run("tc", &format!("{filter} prio 2 u32 match ip src {}/32 flowid {DROP_CLASS}", self.ip(from))).map(drop)
    }

    /// Drops all packets between a node and all others.
    ///
    /// # Errors
    /// If the kernel does not support the filter.
    pub fn isolate(&self, node: usize) -> Result<(), String> {
        for other in (0..self.0.nodes).filter(|other| *other != node) {
            self.block(node, other)?;
            self.block(other, node)?;
        }
        Ok(())
    }

    /// Removes all filters.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn heal(&self) -> Result<(), String> {
        (0..self.0.nodes)
            .try_for_each(|node| run("tc", &format!("filter del dev {} parent 1:", self.veth(node))).map(drop))
    }

    fn namespace(&self, node: usize) -> String {
        format!("{}-{node}", self.0.name)
    }

    fn veth(&self, node: usize) -> String {
        format!("{}v{node}", self.0.name)
    }
}

impl NodeNetwork for TestNetwork {
    fn node_address(&self, number: usize) -> (IpAddr, Vec<String>) {
        let words = ["ip", "netns", "exec"].map(str::to_owned);
        (self.ip(number), words.into_iter().chain([self.namespace(number)]).collect())
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        for node in 0..self.nodes {
            // Removing one end of a veth pair removes both. A device that was never created cannot
            // be removed.
            let _ = run("ip", &format!("link del {}v{node}", self.name));
            let _ = run("ip", &format!("netns del {}-{node}", self.name));
        }
        let _ = run("ip", &format!("link del {}", self.name));
    }
}

/// Removes the devices and namespaces of processes that have ended.
fn remove_stale() {
    let stale = |name: &str| {
        let id = name.strip_prefix(NAME_PREFIX).and_then(|rest| rest.split_once('n')).map(|(id, _)| id);
        id.is_some_and(|id| {
            !id.is_empty() && id.bytes().all(|b| b.is_ascii_digit()) && !Path::new("/proc").join(id).exists()
        })
    };
    // If `ip` fails, no namespaces exist.
    for line in run("ip", "netns list").unwrap_or_default().lines() {
        if let Some(name) = line.split(' ').next().filter(|name| stale(name)) {
            let _ = run("ip", &format!("netns del {name}"));
        }
    }
    for line in run("ip", "-o link show").unwrap_or_default().lines() {
        let name = line.split(' ').nth(1).map(|name| name.trim_end_matches(':').split('@').next().unwrap_or(name));
        if let Some(name) = name.filter(|name| stale(name)) {
            let _ = run("ip", &format!("link del {name}"));
        }
    }
}

fn run(program: &str, words: &str) -> Result<String, String> {
    run_words(program, words.split(' '))
}

fn run_words<'a>(program: &str, words: impl Iterator<Item = &'a str>) -> Result<String, String> {
    let words: Vec<_> = words.collect();
    let output = Command::new(program).args(&words).output().map_err(|e| format!("{program}: {e}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(format!("{program} {}: {}", words.join(" "), String::from_utf8_lossy(&output.stderr).trim()))
}

#[cfg(test)]
mod tests {
    use std::net::{SocketAddr, UdpSocket};
    use std::time::Duration;

    use super::*;

    /// Number of datagrams, of 100 sent by a node, that arrive at the test.
    fn arrived_datagrams(net: &TestNetwork, node: usize) -> usize {
        let socket = UdpSocket::bind((net.host_ip(), 0)).unwrap();
        socket.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
        let SocketAddr::V4(addr) = socket.local_addr().unwrap() else { panic!("not IPv4") };
        let script = format!("for i in $(seq 100); do echo x > /dev/udp/{}/{}; done", addr.ip(), addr.port());
        run_words("ip", ["netns", "exec", &net.namespace(node), "bash", "-c", &script].into_iter()).unwrap();
        let mut buffer = [0; 16];
        (0..100).take_while(|_| socket.recv(&mut buffer).is_ok()).count()
    }

    #[test]
    fn network_namespaces_are_created_and_removed() {
        let net = match TestNetwork::new(2) {
            Ok(net) => net,
            Err(reason) => return crate::skip("network_namespaces_are_created_and_removed", &reason),
        };
        let name = net.0.name.clone();
        net.drop_packets(100).unwrap();
        net.heal().unwrap();
        net.isolate(1).unwrap();
        assert!(arrived_datagrams(&net, 1) > 90, "the test itself hears a node that is alone");
        drop(net);
        for list in ["netns list", "-o link show"] {
            assert!(!run("ip", list).unwrap().contains(&name), "{list} still shows {name}");
        }
    }
}
