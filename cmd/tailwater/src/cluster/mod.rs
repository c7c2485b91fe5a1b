//! `tailwater cluster`: the members of a cluster, as one of them sees them, and giving one up.

mod usage;

use std::io::{self, BufWriter, Write};
use std::sync::Arc;

use clap::{Arg, Args, Subcommand};
use serde::Deserialize;
use tailwater_client::{ClientError, HttpClient};
use tailwater_model::format::format_count;
use tailwater_store::catalog::HeldDay;
use tailwater_terminal::style::Palette;
use tailwater_terminal::{Screen, escape, print_status};

use crate::error::Error;
use crate::flags::ServerArgs;

const EXAMPLES: &str = "\
Examples:
  tailwater cluster                                   the members, as seen by 127.0.0.1:3100
  tailwater cluster --addr http://10.0.0.7:3100       as seen by another member
  tailwater cluster --json | jq '.members[].name'     for programs
  tailwater cluster | awk '$2 != \"active\"'            in a pipe: tab-separated, no header
  tailwater cluster usage                             received, stored and scanned bytes per tenant
  tailwater cluster forget ingester-2                 give up a member that is gone for good

Columns: name, state, role, zone, version, HTTP, gRPC, gossip, logs. Messages below the table, on standard
error, name what needs attention, such as an outage of the store.";

const FORGET_HELP: &str = "\
An ingester that has died, or has left without a flush, may have lines that are nowhere else. \
Queries name it in their warnings, strict ones fail, and delete requests wait, until it is back. \
This command ends that. It deletes nothing: if the member starts again with its data folder, its \
lines are back.

A member of an earlier release also holds back a block version that it cannot read, even while it \
is away. This command ends that too.";

const USAGE_HELP: &str = "\
Columns: tenant, received, stored, scanned. In a pipe they are tab-separated bytes without a header, \
and an unknown size is empty. Received and scanned bytes are the sums over the running members, each \
since its start. Stored bytes are the size of the tenant's blocks now.";

const RING_PATH: &str = "/ring";

/// Show the members of a cluster and the usage of tenants, or give up a member
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, disable_help_subcommand = true, mut_args = share_with_subcommand)]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    command: Option<ClusterCommand>,
    /// Print the server's answer unchanged, as JSON
    #[arg(long)]
    json: bool,
    /// Print no colours (as with NO_COLOR set, or when standard output is not a terminal)
    #[arg(long)]
    no_color: bool,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Show the received, stored and scanned bytes of each tenant
    #[command(after_help = USAGE_HELP)]
    Usage {
        /// Print the server's answer unchanged, as JSON
        #[arg(long)]
        json: bool,
        /// Print no colours
        #[arg(long)]
        no_color: bool,
    },
    /// Give up a member that is gone for good, and accept the loss of the lines that only it had
    #[command(after_help = FORGET_HELP)]
    Forget {
        /// Name of the member, as in warnings and in `tailwater cluster`
        member: String,
    },
}

/// Lets the options of the server stand before or after the subcommand.
fn share_with_subcommand(arg: Arg) -> Arg {
    let is_of_output = ["json", "no_color"].contains(&arg.get_id().as_str());
    arg.global(!is_of_output)
}

#[derive(Debug, Deserialize)]
struct ForgetResponse {
    logs: Vec<ForgottenLog>,
    #[serde(default)]
    released_block_version: bool,
}

#[derive(Debug, Deserialize)]
struct ForgottenLog {
    log: String,
    abandoned: bool,
}

/// A log whose owner does not answer.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct AwayLog {
    log: String,
    away: Vec<String>,
    running: Vec<String>,
}

/// Response of the server. Missing fields are empty, because the server may have another version.
#[derive(Debug, Deserialize)]
struct RingResponse {
    cluster: Option<ClusterInfo>,
    #[serde(default)]
    members: Vec<RingMember>,
    /// Running nodes that are no members, by the reason.
    #[serde(default)]
    other_store: Vec<RingMember>,
    #[serde(default)]
    same_name: Vec<RingMember>,
    /// The reason why the asked member takes no pushes.
    refusal: Option<String>,
    #[serde(default)]
    away_logs: Vec<AwayLog>,
    #[serde(default)]
    held: Vec<HeldDay>,
    block_version: Option<BlockVersionStatus>,
    store: Option<StoreStatus>,
}

/// The store as the server reaches it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct StoreStatus {
    url: String,
    error: Option<String>,
    flush_error: Option<String>,
}

impl StoreStatus {
    fn warning(&self) -> Option<String> {
        let url = &self.url;
        if let Some(error) = &self.error {
            return Some(format!(
                "warning: the store {url} is unavailable ({error}); new lines wait in the write-ahead logs, and \
                 queries that need blocks fail"
            ));
        }

        let error = self.flush_error.as_ref()?;
        Some(format!("warning: the last flush to the store {url} has failed, and is tried again: {error}"))
    }
}

/// The block version that the server wants to write, and the members that cannot read it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct BlockVersionStatus {
    wanted: u32,
    held_back_by: Vec<OlderReader>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct OlderReader {
    name: String,
    alive: bool,
}

impl BlockVersionStatus {
    /// Returns what an operator can do, for each member that holds the version back.
    fn advice(&self) -> Vec<String> {
        let wanted = self.wanted;

        let mut advice = Vec::new();
        for OlderReader { name, alive } in &self.held_back_by {
            let remedy = if *alive {
                "upgrade it".to_owned()
            } else {
                format!("start it with a newer release, or give it up: tailwater cluster forget {name}")
            };
            advice.push(format!("block version {wanted} is held back by {name}, which cannot read it; {remedy}"));
        }
        advice
    }
}

impl RingResponse {
    /// Returns a warning for each running node that is no member.
    fn outsider_warnings(&self) -> Vec<String> {
        if let Some(reason) = &self.refusal {
            return vec![format!("warning: pushes are refused here: {reason}")];
        }

        let mut warnings = Vec::new();
        for RingMember { name, gossip, .. } in &self.other_store {
            warnings.push(format!(
                "warning: {name} at {gossip} has another store, and is no member; correct its storage.url, or give \
                 each cluster its own cluster.secret"
            ));
        }
        for RingMember { name, gossip, .. } in &self.same_name {
            warnings.push(format!(
                "warning: a second node named {name} runs at {gossip}; the one that started first takes no pushes, so \
                 stop one of them, or set memberlist.node_name"
            ));
        }
        warnings
    }

    /// Adds the members that gossip has forgotten, but logs or the block version still wait for.
    fn add_missing_members(&mut self) {
        let known = self.members.len();
        for AwayLog { log, away, .. } in &self.away_logs {
            for name in away {
                match self.members.iter().position(|member| member.name == *name) {
                    Some(index) if index < known => {}
                    Some(index) => self.members[index].logs.push(log.clone()),
                    None => self.members.push(RingMember {
                        name: name.clone(),
                        logs: vec![log.clone()],
                        ..RingMember::default()
                    }),
                }
            }
        }

        for OlderReader { name, .. } in self.block_version.iter().flat_map(|status| &status.held_back_by) {
            if !self.members.iter().any(|member| member.name == *name) {
                self.members.push(RingMember { name: name.clone(), ..RingMember::default() });
            }
        }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ClusterInfo {
    name: String,
    me: String,
    replication_factor: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RingMember {
    name: String,
    role: String,
    state: String,
    zone: Option<String>,
    version: String,
    http: String,
    grpc: String,
    gossip: String,
    logs: Vec<String>,
    /// Last batch of its log, once that is closed and in blocks.
    flushed: Option<u64>,
    alive: bool,
}

const COLUMNS: [&str; 9] = ["name", "state", "role", "zone", "version", "http", "grpc", "gossip", "logs"];

/// Index of the state in [`COLUMNS`].
const STATE_COLUMN: usize = 1;

/// Runs the command.
///
/// # Errors
/// The server cannot be reached or is not Tailwater, or the output cannot be written.
pub(crate) async fn run(args: ClusterArgs) -> Result<(), Error> {
    if let Some(ClusterCommand::Forget { member }) = &args.command {
        if args.json {
            return Err(Error::Usage("`cluster forget` prints no JSON; leave out --json".to_owned()));
        }
        return forget(member, &args.server).await;
    }

    let mut http = HttpClient::new(Arc::new(args.server.endpoint()?));
    if let Some(ClusterCommand::Usage { json, no_color }) = args.command {
        return usage::print_all(&mut http, &Screen::detect(no_color || args.no_color), json || args.json).await;
    }

    let body = http.get(RING_PATH, &[("format", "json"), ("check", "store")]).await?;

    let mut out = BufWriter::new(io::stdout().lock());
    if args.json {
        writeln!(out, "{}", escape::json_document(&String::from_utf8_lossy(&body)))?;
        out.flush()?;
        return Ok(());
    }

    let mut response: RingResponse = serde_json::from_slice(&body).map_err(|error| ClientError::InvalidResponse {
        address: http.endpoint().address(),
        reason: format!("it does not list members: {error}"),
    })?;
    response.add_missing_members();

    let Some(cluster) = &response.cluster else {
        print_status("this server is not a member of a cluster");
        warn_of_store(&response);
        return Ok(());
    };

    let screen = Screen::detect(args.no_color);
    if screen.out_is_terminal {
        write_table(&mut out, screen.out, cluster, &response.members)?;
    } else {
        write_tab_separated(&mut out, &response.members)?;
    }
    out.flush()?;
    drop(out);

    for warning in response.outsider_warnings() {
        print_status(&escape::message(&warning));
    }
    for advice in response.away_logs.iter().filter_map(|log| log.advice(&response.members)) {
        print_status(&escape::message(&advice));
    }
    for advice in response.block_version.iter().flat_map(BlockVersionStatus::advice) {
        print_status(&escape::message(&advice));
    }
    warn_of_store(&response);

    // Last, because it waits for members that are away.
    if screen.out_is_terminal {
        usage::print_summary(&mut http, screen.out).await?;
    }
    Ok(())
}

fn warn_of_store(response: &RingResponse) {
    if let Some(warning) = response.store.as_ref().and_then(StoreStatus::warning) {
        print_status(&escape::message(&warning));
    }
    for day in &response.held {
        print_status(&escape::message(&format!("warning: {day}")));
    }
}

async fn forget(member: &str, server: &ServerArgs) -> Result<(), Error> {
    let mut http = HttpClient::new(Arc::new(server.endpoint()?));
    let body = http.delete(RING_PATH, &[("member", member)]).await?;
    let response: ForgetResponse = serde_json::from_slice(&body).map_err(|error| ClientError::InvalidResponse {
        address: http.endpoint().address(),
        reason: format!("it does not list logs: {error}"),
    })?;

    if response.released_block_version {
        print_status(&escape::message(&format!("{member} no longer holds back the block version")));
    }
    if !response.logs.is_empty() {
        let done = format!("queries stop waiting for {member} within seconds; it had these logs, or copies of them");
        print_status(&escape::message(&done));
    }

    for ForgottenLog { log, abandoned } in response.logs {
        let fate = if abandoned {
            "its lines that are not in blocks are lost: at most those of its last ingester.max_block_age, if it could \
             reach the store"
        } else {
            "other members have it"
        };
        print_status(&escape::message(&format!("log {log}: {fate}")));
    }
    Ok(())
}

impl AwayLog {
    /// Returns what an operator can do, or `None` if the log's owner is only starting.
    fn advice(&self, members: &[RingMember]) -> Option<String> {
        let log = &self.log;
        let away = self.away.join(", ");
        let running = self.running.join(", ");

        let Some(first) = self.away.first() else {
            // An owner that has left in good order is no holder of its log any more.
            let is_starting = |member: &RingMember| member.state == "joining" && self.running.contains(&member.name);
            if running.is_empty() || members.iter().any(is_starting) {
                return None;
            }
            return Some(format!("log {log} is read from its copy on {running} while its owner is away"));
        };

        Some(if self.running.is_empty() {
            format!(
                "warning: log {log} may have lines that are not in blocks, and is only on {away}; start that with its \
                 data folder, or give it up: tailwater cluster forget {first}"
            )
        } else {
            format!("log {log} is read from its copy on {running} while {away} is away")
        })
    }
}

impl RingMember {
    fn cells(&self) -> [String; 9] {
        let state = if self.alive { self.state.clone() } else { "away".to_owned() };
        let zone = self.zone.clone().unwrap_or_default();
        let logs = self.logs.join(",");

        let cells = [&self.name, &state, &self.role, &zone, &self.version, &self.http, &self.grpc, &self.gossip, &logs];
        cells.map(|text| escape::message(text).replace(['\t', '\n'], " "))
    }

    /// The cells for people, which tell an orderly removal from an outage. Programs know only
    /// `away`.
    fn table_cells(&self) -> [String; 9] {
        let mut cells = self.cells();
        if !self.alive && self.state == "leaving" && (self.flushed.is_some() || self.role == "querier") {
            "left".clone_into(&mut cells[STATE_COLUMN]);
        }
        cells
    }
}

fn write_tab_separated(out: &mut impl Write, members: &[RingMember]) -> io::Result<()> {
    for member in members {
        writeln!(out, "{}", member.cells().join("\t"))?;
    }
    Ok(())
}

/// A column of the table that has values.
struct Column {
    /// Position in [`COLUMNS`].
    index: usize,
    width: usize,
}

fn filled_columns(rows: &[[String; 9]]) -> Vec<Column> {
    let mut columns = Vec::new();
    for (index, title) in COLUMNS.iter().enumerate() {
        let widest = rows.iter().map(|row| row[index].chars().count()).max().unwrap_or(0);
        if widest > 0 {
            columns.push(Column { index, width: widest.max(title.len()) });
        }
    }
    columns
}

/// Writes an aligned table. An asterisk marks the member that answered. Columns without values are
/// omitted.
fn write_table(
    out: &mut impl Write,
    palette: Palette,
    cluster: &ClusterInfo,
    members: &[RingMember],
) -> io::Result<()> {
    let copies = match cluster.replication_factor {
        0 | 1 => "one copy of each log".to_owned(),
        n => format!("{n} copies of each log"),
    };
    let name = escape::message(&cluster.name);
    writeln!(out, "{}  {}, {copies}\n", palette.bold(name), format_count(members.len() as u64, "member"))?;

    let rows: Vec<_> = members.iter().map(RingMember::table_cells).collect();
    let columns = filled_columns(&rows);

    let mut head = String::from("  ");
    for &Column { index, width } in &columns {
        head += &format!("{:<width$}  ", COLUMNS[index]);
    }
    writeln!(out, "{}", palette.dim(head.trim_end()))?;

    for (member, row) in members.iter().zip(&rows) {
        let marker = if member.name == cluster.me { "*" } else { " " };
        write!(out, "{marker} ")?;

        for (position, &Column { index, width }) in columns.iter().enumerate() {
            let cell = row[index].as_str();
            let is_last = position + 1 == columns.len();
            let text = if is_last { cell.to_owned() } else { format!("{cell:<width$}  ") };
            match cell {
                _ if index != STATE_COLUMN => write!(out, "{text}")?,
                "active" => write!(out, "{}", palette.good(text))?,
                "left" => write!(out, "{}", palette.dim(text))?,
                "away" => write!(out, "{}", palette.failure(text))?,
                _ => write!(out, "{}", palette.warning(text))?,
            }
        }
        writeln!(out)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response() -> RingResponse {
        serde_json::from_str(
            r#"{"cluster":{"name":"prod","me":"b","replication_factor":2},"more":1,"members":[
            {"name":"a","role":"all","state":"active","zone":null,"version":"1","http":"http://1.2.3.4:1","grpc":"1.2.3.4:2",
             "gossip":"1.2.3.4:3","logs":["01A","01B"],"alive":true},
            {"name":"b\u001b[31m","role":"querier","state":"active","version":"1","logs":[],"alive":false}]}"#,
        )
        .unwrap()
    }

    #[test]
    fn members_in_pipe_are_tab_separated_and_escaped() {
        let mut out = Vec::new();
        write_tab_separated(&mut out, &response().members).unwrap();
        let text = String::from_utf8(out).unwrap();
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[0], "a\tactive\tall\t\t1\thttp://1.2.3.4:1\t1.2.3.4:2\t1.2.3.4:3\t01A,01B");
        assert!(lines[1].contains("\taway\tquerier\t") && !text.contains('\u{1b}'), "{text}");
    }

    #[test]
    fn member_that_only_the_roster_knows_is_listed() {
        let mut response = response();
        let away_log = |log: &str| AwayLog { log: log.to_owned(), away: vec!["c".to_owned()], running: Vec::new() };
        response.away_logs = vec![away_log("01C"), away_log("01D")];
        response.add_missing_members();
        let rows: Vec<_> = response.members.iter().skip(2).map(|member| member.cells().join("|")).collect();
        assert_eq!(rows, ["c|away|||||||01C,01D"]);
        assert!(response.away_logs[0].advice(&[]).unwrap().ends_with("tailwater cluster forget c"));
    }

    #[test]
    fn members_that_hold_the_block_version_back_are_named() {
        let mut response = response();
        let status =
            r#"{"writing":1,"wanted":2,"held_back_by":[{"name":"a","alive":true},{"name":"c","alive":false}]}"#;
        response.block_version = serde_json::from_str(status).unwrap();

        response.add_missing_members();
        let rows: Vec<_> = response.members.iter().skip(2).map(|member| member.cells().join("|")).collect();
        assert_eq!(rows, ["c|away|||||||"]);

        let advice = response.block_version.unwrap().advice();
        assert_eq!(advice[0], "block version 2 is held back by a, which cannot read it; upgrade it");
        assert!(advice[1].ends_with("tailwater cluster forget c"), "{advice:?}");
    }

    #[test]
    fn copy_of_a_member_that_has_left_is_named() {
        let log = AwayLog { log: "01C".to_owned(), away: Vec::new(), running: vec!["d".to_owned()] };
        assert!(log.advice(&[]).unwrap().contains("is read from its copy on d"));
        let starting = RingMember { name: "d".to_owned(), state: "joining".to_owned(), ..RingMember::default() };
        assert_eq!(log.advice(&[starting]), None);
    }

    #[test]
    fn member_that_has_flushed_and_gone_has_left() {
        let unflushed = RingMember { state: "leaving".to_owned(), ..RingMember::default() };
        assert_eq!(unflushed.table_cells()[STATE_COLUMN], "away");

        let flushed = RingMember { flushed: Some(7), ..unflushed };
        assert_eq!(flushed.table_cells()[STATE_COLUMN], "left");
        assert_eq!(flushed.cells()[STATE_COLUMN], "away");
    }

    #[test]
    fn members_table_omits_empty_columns() {
        let mut out = Vec::new();
        let RingResponse { cluster, members, .. } = response();
        write_table(&mut out, Palette::new(false), &cluster.unwrap(), &members[..1]).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert_eq!(
            text,
            "prod  1 member, 2 copies of each log\n\n  name  state   role  version  http              grpc       gossip     logs\n  \
             a     active  all   1        http://1.2.3.4:1  1.2.3.4:2  1.2.3.4:3  01A,01B\n"
        );
    }
}
