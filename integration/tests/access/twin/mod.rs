//! A restricted role gets the answers of its twin: a server that was only given what the role may
//! see, already redacted.
//!
//! One server has all entries in the tenant `shop`. A second one has a tenant per role.

mod answers;
mod entries;
mod requests;

use futures_util::future::join_all;
use serde_json::Value;
use tailwater_integration::lines::TestRng;
use tailwater_integration::{Batch, Client, Cluster, Server, Tail, now_ns, seeds};

use self::entries::{Entry, Generator, KEPT, LANES, OWN_PATTERN, Role, SPAN, batch};
use self::requests::Request;
use crate::support::{SECOND, Setup, admin, entry, flush, holder};

fn setup() -> Setup {
    let setup = Setup::new().set("redaction", OWN_PATTERN).set("ingester", "log_memory_mb: 1");
    Role::all().into_iter().fold(setup, |setup, role| setup.role(role.name, role.config))
}

/// Pushes to the server of the lane of push `number`.
async fn push(servers: &[&Server], number: usize, tenant: &str, entries: &[Entry]) {
    if !entries.is_empty() {
        admin(servers[number % servers.len()], tenant).push_ok(&batch(entries)).await;
    }
}

/// Two clients that must get equal answers.
struct Readers {
    name: String,
    clients: [Client; 2],
    /// Whether statistics must not tell the first client what was scanned.
    hides_statistics: bool,
}

/// A tail of each of two readers.
struct Tails {
    what: String,
    tails: [Tail; 2],
}

impl Readers {
    async fn tails(&self, request: &Request) -> Tails {
        let open = async |client| {
            Tail::open(client, &request.target()).await.unwrap_or_else(|reply| panic!("{request}: {}", reply.text()))
        };
        let tails = tokio::join!(open(&self.clients[0]), open(&self.clients[1])).into();
        Tails { what: format!("{}: {request}", self.name), tails }
    }
}

/// The generator, and the results of the comparisons so far.
struct Run {
    generator: Generator,
    round: usize,
    answers: usize,
    /// Answers that show a line, a label or a number of the entries.
    filled: usize,
    differences: Vec<String>,
}

impl Run {
    fn new(seed: u64) -> Self {
        Self { generator: Generator::new(seed), round: 0, answers: 0, filled: 0, differences: Vec::new() }
    }

    fn compare(&mut self, what: &str, (one, other): &(Value, Value)) {
        let (one, other) = (answers::comparable(one), answers::comparable(other));
        let text = other.to_string();
        assert!(!text.contains("parse error"), "{what}: {text}");
        self.answers += 1;
        self.filled += usize::from(text.len() > 100 && !text.contains(r#""error":""#));
        self.differences.extend(answers::difference(&one, &other).map(|at| format!("{what}\n  at {at}")));
    }

    /// Opens tails, calls `push_live` with a marker per lane, and compares tails and reads.
    async fn check(&mut self, readers: &[Readers], push_live: impl AsyncFnOnce(&mut Generator, Vec<Vec<Entry>>)) {
        self.round += 1;
        let (start, mut rng) = (self.generator.start, TestRng::new(self.generator.rng.next()));
        let (mut of_lines, mut of_steps) = (Vec::new(), Vec::new());
        for readers in readers {
            for (path, params) in [
                ("/loki/api/v1/tail", "query=$WIDE&limit=1000&flags=categorize-labels"),
                ("/loki/api/v1/tail", "query=$TAIL&limit=$LIMIT"),
                ("/api/prom/tail", "query=$TAIL&limit=$LIMIT"),
            ] {
                of_lines.push(
                    readers.tails(&Request::new(&mut rng, path, &format!("{params}&start={start}&notices=true"))).await,
                );
            }
            let live = "query=sum by ($NAME) (count_over_time($TAIL | drop __error__ [1h]))&metrics=1&step=1";
            of_steps.push(readers.tails(&Request::new(&mut rng, "/loki/api/v1/tail", live)).await);
        }
        let markers: Vec<_> = (0..LANES).map(|lane| format!("marker {lane} of round {} ends", self.round)).collect();
        let last_pushes = markers.iter().map(|text| vec![self.generator.marker(text)]).collect();
        push_live(&mut self.generator, last_pushes).await;
        let step = now_ns() / SECOND + 1;
        for Tails { what, tails: [one, other] } in &mut of_lines {
            let both = tokio::join!(answers::entries_until(one, &markers), answers::entries_until(other, &markers));
            if !both.0.is_null() && !both.1.is_null() {
                self.compare(what, &both);
            }
        }
        drop(of_lines);
        for readers in readers {
            for _ in 0..if seeds::is_long_run() { 10 } else { 1 } {
                self.check_reads(readers, &mut rng).await;
            }
        }
        for Tails { what, tails: [one, other] } in &mut of_steps {
            self.compare(what, &tokio::join!(answers::steps(one, step, step), answers::steps(other, step, step)));
        }
    }

    async fn check_reads(&mut self, readers: &Readers, rng: &mut TestRng) {
        let start = self.generator.start;
        for request in requests::reads(rng, start, self.round) {
            let flags = entries::pick(rng, &["", "categorize-labels"]);
            let [one, other] =
                readers.clients.clone().map(|client| client.header("X-Loki-Response-Encoding-Flags", flags));
            let both = tokio::join!(answers::read(&one, &request), answers::read(&other, &request));
            let what = format!("{}: {request}", readers.name);
            let scanned = [answers::scanned(&both.0["data"]["stats"]), answers::scanned(&both.0["stats"])].concat();
            if readers.hides_statistics && !scanned.is_empty() {
                self.differences.push(format!("{what}\n  statistics: {scanned:?}"));
            }
            self.compare(&what, &both);
        }
        let history = format!("query=$METRIC&metrics=1&step=120&start={start}");
        let Tails { what, tails: [mut one, mut other] } =
            readers.tails(&Request::new(rng, "/loki/api/v1/tail", &history)).await;
        let last = start / SECOND + SPAN as i64;
        self.compare(&what, &tokio::join!(answers::steps(&mut one, 0, last), answers::steps(&mut other, 0, last)));
    }

    fn finish(self) {
        let Self { answers, filled, differences, .. } = self;
        let shown = differences[..differences.len().min(30)].join("\n");
        assert!(differences.is_empty(), "{} of {answers} answers differ:\n{shown}", differences.len());
        assert!(filled * 3 > answers, "only {filled} of {answers} answers have content, which proves too little");
    }
}

/// Pushes entries to `real`, and what each role may see of them to `twin`.
async fn push_to_both(roles: &mut [Role], real: &[&Server], twin: &[&Server], pushes: &[Vec<Entry>]) {
    for (number, entries) in pushes.iter().enumerate() {
        push(real, number, "shop", entries).await;
        for role in &mut *roles {
            push(twin, number, role.name, &role.view(entries)).await;
        }
    }
}

/// Pushes more entries, and compares the answers of all roles with those of their twins.
async fn check_roles(run: &mut Run, roles: &mut [Role], state: &str, real: &[&Server], twin: &[&Server]) {
    push_to_both(roles, real, twin, &run.generator.overlapping_pushes()).await;
    let readers = roles.iter().enumerate().map(|(number, role)| {
        let member = (number + run.round) % real.len();
        let clients = [holder(real[member], role.name), admin(twin[member], role.name)];
        Readers { name: format!("{state}, role {}", role.name), clients, hides_statistics: role.name != "select" }
    });
    let readers: Vec<_> = readers.collect();
    // Live tails do not merge equal entries.
    run.check(&readers, async |generator, markers| {
        push_to_both(roles, real, twin, &[generator.distinct_pushes(), markers].concat()).await;
    })
    .await;
}

/// Displaces all entries from memory, so that they are read from the write-ahead log.
async fn fill_memory(server: &Server) {
    for _ in 0..3 {
        let batch = (0..4).fold(Batch::new(), |batch, _| batch.line(r#"{app="x"}"#, now_ns(), &"x".repeat(200_000)));
        admin(server, "other").push_ok(&batch).await;
    }
}

async fn restart(server: Server) -> Server {
    let config = server.home().clone();
    server.kill().await;
    config.start().await
}

fn members(cluster: &Cluster) -> Vec<&Server> {
    cluster.running_nodes().map(|(_, server)| server).collect()
}

#[tokio::test]
async fn roles_equal_their_twins_in_one_process() {
    for seed in seeds::for_test("access-twin") {
        let (setup, mut run, mut roles) = (setup(), Run::new(seed), Role::all());
        let (real, twin) = tokio::join!(setup.start(), setup.start());
        check_roles(&mut run, &mut roles, "memory", &[&real], &[&twin]).await;
        fill_memory(&real).await;
        check_roles(&mut run, &mut roles, "write-ahead log", &[&real], &[&twin]).await;
        tokio::join!(flush(&real), flush(&twin));
        check_roles(&mut run, &mut roles, "blocks", &[&real], &[&twin]).await;
        // A second block, with entries that are equal to some of the first one after redaction.
        tokio::join!(flush(&real), flush(&twin));
        push_to_both(&mut roles, &[&real], &[&twin], &run.generator.overlapping_pushes()).await;
        let (real, twin) = tokio::join!(restart(real), restart(twin));
        check_roles(&mut run, &mut roles, "restarted", &[&real], &[&twin]).await;
        run.finish();
    }
}

#[tokio::test]
async fn roles_equal_their_twins_in_a_cluster() {
    for seed in seeds::for_test("access-twin-cluster") {
        let (setup, mut run, mut roles) = (setup(), Run::new(seed), Role::all());
        let (mut real, mut twin) = tokio::join!(setup.cluster(LANES, 0), setup.cluster(LANES, 0));
        push_to_both(&mut roles, &members(&real), &members(&twin), &run.generator.distinct_pushes()).await;
        join_all([members(&real), members(&twin)].concat().into_iter().map(flush)).await;
        check_roles(&mut run, &mut roles, "cluster", &members(&real), &members(&twin)).await;
        tokio::join!(real.kill_all(), twin.kill_all());
        tokio::join!(real.start_all(), twin.start_all());
        check_roles(&mut run, &mut roles, "restarted cluster", &members(&real), &members(&twin)).await;
        run.finish();
    }
}

/// Two tenants get the same entries. Then one gets right guesses of hidden texts, the other wrong
/// ones, with the timestamps of these entries.
#[tokio::test]
async fn right_and_wrong_guesses_get_equal_answers() {
    const TENANTS: [&str; 2] = ["right", "wrong"];
    for seed in seeds::for_test("access-guesses") {
        let (setup, mut run) = (setup().tokens(&entry("guesser", "redact", &TENANTS)), Run::new(seed));
        let mut server = setup.start().await;
        for state in ["memory", "blocks", "restarted"] {
            for entries in [run.generator.distinct_pushes(), run.generator.overlapping_pushes()].concat() {
                join_all(TENANTS.map(async |tenant| push(&[&server], 0, tenant, &entries).await)).await;
            }
            match state {
                "blocks" => flush(&server).await,
                "restarted" => server = restart(server).await,
                _ => {}
            }
            let clients = TENANTS.map(|tenant| holder(&server, "guesser").header("X-Scope-OrgID", tenant));
            let readers = Readers { name: format!("{state}, guesses"), clients, hides_statistics: true };
            run.check(&[readers], async |generator, markers| {
                let mut pushes = Vec::new();
                for number in 0..10 {
                    let Some(right) = generator.take_earlier(number % LANES) else { continue };
                    let Some(wrong) = right.with_other_secrets(&mut generator.rng, &KEPT) else { continue };
                    // Some pushes have their guess twice.
                    pushes.push([right, wrong].map(|guess| vec![guess; 1 + number / 8]));
                }
                pushes.extend(markers.into_iter().map(|marker| [marker.clone(), marker]));
                for (tenant, entries) in pushes.iter().flat_map(|both| TENANTS.iter().zip(both)) {
                    push(&[&server], 0, tenant, entries).await;
                }
            })
            .await;
        }
        run.finish();
    }
}
