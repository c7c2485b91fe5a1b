//! `tailwater cluster`: the members of a cluster, as one of them sees them.

use std::io::{self, BufWriter, Write};
use std::sync::Arc;

use clap::Args;
use serde::Deserialize;
use tailwater_model::format::format_count;

use crate::client::{ClientError, HttpClient, ServerArgs};
use crate::error::Error;
use crate::terminal::style::Palette;
use crate::terminal::{Screen, escape, print_status};

const EXAMPLES: &str = "\
Examples:
  tailwater cluster                                   the members, as seen by 127.0.0.1:3100
  tailwater cluster --addr http://10.0.0.7:3100       as seen by another member
  tailwater cluster --json | jq '.members[].name'     for programs
  tailwater cluster | awk '$2 != \"active\"'            in a pipe: tab-separated, no header

Columns: name, state, role, zone, version, HTTP, gRPC, gossip, logs.";

const RING_PATH: &str = "/ring";

/// Show the members of a cluster
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ClusterArgs {
    /// Print the server's answer unchanged, as JSON
    #[arg(long)]
    json: bool,
    /// Print no colours (as with NO_COLOR set, or when standard output is not a terminal)
    #[arg(long)]
    no_color: bool,
    #[command(flatten)]
    server: ServerArgs,
}

/// Response of the server. Missing fields are empty, because the server may have another version.
#[derive(Debug, Deserialize)]
struct RingResponse {
    cluster: Option<ClusterInfo>,
    #[serde(default)]
    members: Vec<RingMember>,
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
    let mut http = HttpClient::new(Arc::new(args.server.endpoint()?));
    let body = http.get(RING_PATH, &[("format", "json")]).await?;
    let mut out = BufWriter::new(io::stdout().lock());
    if args.json {
        out.write_all(&body)?;
        writeln!(out)?;
        out.flush()?;
        return Ok(());
    }
    let response: RingResponse = serde_json::from_slice(&body).map_err(|error| ClientError::InvalidResponse {
        address: http.endpoint().address(),
        reason: format!("it does not list members: {error}"),
    })?;
    let screen = Screen::detect(args.no_color);
    let Some(cluster) = &response.cluster else {
        print_status("this server is not a member of a cluster");
        return Ok(());
    };
    if screen.out_is_terminal {
        write_table(&mut out, screen.out, cluster, &response.members)?;
    } else {
        write_tab_separated(&mut out, &response.members)?;
    }
    out.flush()?;
    Ok(())
}

impl RingMember {
    fn cells(&self) -> [String; 9] {
        let state = if self.alive { self.state.clone() } else { "away".to_owned() };
        let zone = self.zone.clone().unwrap_or_default();
        [
            &self.name,
            &state,
            &self.role,
            &zone,
            &self.version,
            &self.http,
            &self.grpc,
            &self.gossip,
            &self.logs.join(","),
        ]
        .map(|text| escape::message(text).replace(['\t', '\n'], " "))
    }
}

fn write_tab_separated(out: &mut impl Write, members: &[RingMember]) -> io::Result<()> {
    members.iter().try_for_each(|member| writeln!(out, "{}", member.cells().join("\t")))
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
    let rows: Vec<_> = members.iter().map(RingMember::cells).collect();
    let width = |i: usize| rows.iter().map(|row| row[i].chars().count()).max().filter(|w| *w > 0);
    let columns: Vec<(usize, usize)> =
        (0..COLUMNS.len()).filter_map(|i| Some((i, width(i)?.max(COLUMNS[i].chars().count())))).collect();
    let mut head = String::from("  ");
    for (i, width) in &columns {
        head += &format!("{:<width$}  ", COLUMNS[*i]);
    }
    writeln!(out, "{}", palette.dim(head.trim_end()))?;
    for (member, row) in members.iter().zip(&rows) {
        write!(out, "{} ", if member.name == cluster.me { "*" } else { " " })?;
        for (position, (i, width)) in columns.iter().enumerate() {
            let last = position + 1 == columns.len();
            let text = if last { row[*i].clone() } else { format!("{:<width$}  ", row[*i]) };
            match row[*i].as_str() {
                _ if *i != STATE_COLUMN => write!(out, "{text}")?,
                "active" => write!(out, "{}", palette.good(text))?,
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
    fn members_table_omits_empty_columns() {
        let mut out = Vec::new();
        let RingResponse { cluster, members } = response();
        write_table(&mut out, Palette::new(false), &cluster.unwrap(), &members[..1]).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert_eq!(
            text,
            "prod  1 member, 2 copies of each log\n\n  name  state   role  version  http              grpc       gossip     logs\n  \
             a     active  all   1        http://1.2.3.4:1  1.2.3.4:2  1.2.3.4:3  01A,01B\n"
        );
    }
}
