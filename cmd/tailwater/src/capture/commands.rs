//! Runs a command, and prints its result to standard output and its warnings to standard error.

use std::io::{self, BufWriter, IsTerminal as _, Write as _};
use std::path::Path;
use std::time::Duration;

use clap::CommandFactory as _;
use tailwater_capture::text::shell_word;
use tailwater_capture::{
    Bucket, Capture, Diff, Entry, ErrorKind, ExportFormat, Filter, Follower, GrepOptions, MAX_EXPIRY, POLL_INTERVAL,
    Retention, TriageOptions, catalog, collect, extract, merge, remove_temporary_files, write_watched,
};
use tailwater_terminal::signals::clean_up_on_signal;
use tailwater_terminal::{print_status, progress};

use super::args::{self, Command, DiffArgs, ErrorRules, FileFormat, GrepArgs, TriageArgs, UploadArgs};
use super::error::{Cause, CommandError};
use super::output::{
    LOGTAP, Output, print, print_json_document, print_json_line, print_losses, show_passes, warn, with_capture,
};
use super::runtime::block_on;
use super::{kube, open, record, recv, settings};

const OUTPUT_BUFFER_BYTES: usize = 64 << 10;
const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(super) fn run(command: Command, output: Output) -> Result<(), CommandError> {
    let Output { program, is_json, .. } = output;

    // These commands unpack no snapshot, and have their own ways to end.
    if !matches!(command, Command::Record(_) | Command::Recv(_) | Command::Kube(_)) {
        clean_up_on_signal(remove_temporary_files)?;
    }

    let _line = has_progress(&command).then(show_passes);

    match command {
        Command::Record(args) => block_on(record::run(*args, output)),
        Command::Recv(args) => block_on(recv::run(*args, output)),
        Command::Open(args) => open::run(*args, output),
        Command::Inspect { dir, verify, write_index, .. } => {
            if write_index {
                with_capture(&dir, |capture| Ok(capture.write_index()?))?;
            }
            with_capture(&dir, |capture| {
                let inspection = capture.inspect(verify)?;
                output.document(&if program == LOGTAP { inspection.with_logtap_width() } else { inspection })
            })
        }
        Command::Grep(args) => grep(args, program),
        Command::Watch { dir, lines, filter, .. } => {
            let capture = Capture::open(&dir)?;
            watch(&capture, &Filter::new(&filter.selection(), &capture)?, lines as usize, is_json)
        }
        Command::Slice { dir, out, filter, .. } => with_capture(&dir, |capture| {
            let filter = Filter::new(&filter.selection(), capture)?;
            output.summary(&capture.slice(&filter, &out)?)
        }),
        Command::Export { dir, format, out, exact, filter, .. } => with_capture(&dir, |capture| {
            let format = match format {
                FileFormat::Parquet => ExportFormat::Parquet,
                FileFormat::Csv if exact => ExportFormat::ExactCsv,
                FileFormat::Csv => ExportFormat::Csv,
                FileFormat::Jsonl => ExportFormat::Jsonl,
            };
            let filter = Filter::new(&filter.selection(), capture)?;
            let exported = capture.export(&filter, format, &out)?;

            // The summary must not end up in the data.
            if out.starts_with("/dev") && !is_json {
                print_status(exported.to_string().trim_end());
                return Ok(());
            }
            output.summary(&exported)
        }),
        Command::Triage { top, html, args } => {
            triage(args, TriageFiles { top, has_html: html, is_report: false }, output)
        }
        Command::Report { top, html, args } => {
            triage(args, TriageFiles { top, has_html: html, is_report: true }, output)
        }
        Command::Diff(args) => diff(args, output),
        Command::Merge { dirs, out, clock_correct, .. } => {
            let captures = dirs.iter().map(|dir| Capture::open(dir)).collect::<Result<Vec<_>, _>>()?;
            let merged = merge(&captures, &out, clock_correct);
            for (dir, capture) in dirs.iter().zip(&captures) {
                print_named_losses(dir, capture);
            }
            output.summary(&merged?)
        }
        Command::Catalog { dir, recursive, .. } => output.document(&catalog(&dir, recursive, warn)?),
        Command::Snapshot { source, output: to, extract: true, .. } => output.summary(&extract(&source, &to)?),
        Command::Snapshot { source, output: to, .. } => {
            with_capture(&source, |capture| output.summary(&capture.pack(&to)?))
        }
        Command::Sign { dir, verify: false, .. } => with_capture(&dir, |capture| output.document(&capture.sign()?)),
        Command::Sign { dir, .. } => {
            let verified = Capture::open(&dir)?.verify()?;
            let printed = output.document(&verified);
            if verified.valid { printed } else { Err(CommandError::new(Cause::Findings, "the integrity check failed")) }
        }
        Command::Gc { dir, max_age, max_total, dry_run, .. } => {
            output.document(&collect(&dir, Retention { max_age, max_total, is_dry_run: dry_run }, warn)?)
        }
        Command::Upload(args) => upload(&args, output),
        Command::Download { url, out, concurrency, .. } => {
            let downloaded = block_on(async { Ok(open_bucket(&url, concurrency)?.download(&out).await?) })?;
            with_capture(&out, |_| output.summary(&downloaded))
        }
        Command::Init(_) => output.summary(&settings::init()?),
        Command::Completion { shell } => print_completion(shell, program),
        Command::Version(_) if is_json => {
            let version = serde_json::json!({
                "version": VERSION,
                "commit": "unknown",
                "date": "unknown",
                "goVersion": "none",
                "program": "tailwater",
            });
            print_json_line(&version)
        }
        Command::Version(_) => print(&format!(
            "{program} {VERSION} (commit: unknown, built: unknown, go: none)\nTailwater, with the commands of logtap 1.9.8"
        )),
        Command::Kube(command) => block_on(kube::run(command, output)),
    }
}

/// Returns false for commands that run until they are stopped, or that have the terminal.
fn has_progress(command: &Command) -> bool {
    match command {
        Command::Record(_) | Command::Recv(_) | Command::Kube(_) | Command::Open(_) | Command::Watch { .. } => false,
        Command::Export { out, .. } => {
            let may_be_screen = out == Path::new("-") || out.starts_with("/dev");
            !may_be_screen || !io::stdout().is_terminal()
        }
        _ => true,
    }
}

fn print_completion(shell: clap_complete::Shell, program: &str) -> Result<(), CommandError> {
    let name = if program == LOGTAP { LOGTAP } else { "tailwater" };
    let mut command = if program == LOGTAP { args::command(LOGTAP) } else { crate::Cli::command() };

    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, name, &mut script);
    print(&String::from_utf8_lossy(&script))
}

fn print_named_losses(dir: &Path, capture: &Capture) {
    for line in capture.losses().to_string().lines() {
        warn(format_args!("{}: {}", dir.display(), line.trim_start_matches("warning: ")));
    }
}

fn grep(args: GrepArgs, program: &str) -> Result<(), CommandError> {
    let capture = Capture::open(&args.dir).map_err(|error| {
        if error.kind != ErrorKind::NotFound || args.dir.exists() || !Path::new(&args.pattern).is_dir() {
            return error.into();
        }

        let pattern = shell_word(&args.dir.to_string_lossy());
        let dir = shell_word(&args.pattern);
        CommandError::usage(format!("the arguments are the wrong way round; swap them: {program} grep {pattern} {dir}"))
    })?;

    let is_text = args.format == "text" && !args.json;
    let options = GrepOptions { is_text, sorts: args.sort, counts: args.count, context: args.context as usize };
    let filter = Filter::new(&args.scope.selection(Some(args.pattern)), &capture)?;

    let mut out = BufWriter::with_capacity(OUTPUT_BUFFER_BYTES, progress::stdout());
    let matches = capture.grep(&filter, options, &mut out)?;
    out.flush()?;

    print_losses(&capture);
    print_status(&matches.to_string());
    Ok(())
}

fn watch(capture: &Capture, filter: &Filter, lines: usize, is_json: bool) -> Result<(), CommandError> {
    print_losses(capture);

    let mut out = BufWriter::with_capacity(OUTPUT_BUFFER_BYTES, io::stdout().lock());
    let mut text = Vec::new();
    let mut follower = Follower::new(capture, filter);
    let mut is_first = true;
    loop {
        let print = |entry: &Entry<'_>| {
            text.clear();
            write_watched(entry, is_json, &mut text);
            Ok(out.write_all(&text)?)
        };
        let is_live = if is_first {
            follower.skip_to_last(lines, print)?;
            capture.is_live()
        } else {
            follower.poll(print)?
        };
        is_first = false;
        out.flush()?;

        for problem in follower.take_problems() {
            warn(problem);
        }
        if !is_live {
            return Ok(());
        }
        std::thread::park_timeout(POLL_INTERVAL);
    }
}

fn triage_options(rules: ErrorRules, program: &'static str) -> TriageOptions {
    TriageOptions { errors: rules.error, non_errors: rules.not_error, program, ..TriageOptions::default() }
}

/// The differences between the results of `triage` and `report`.
#[derive(Clone, Copy)]
struct TriageFiles {
    top: usize,
    has_html: bool,
    is_report: bool,
}

fn triage(args: TriageArgs, files: TriageFiles, output: Output) -> Result<(), CommandError> {
    let TriageFiles { top, has_html, is_report } = files;
    let TriageArgs { dir, out, jobs, max_signatures, window, rules, filter, .. } = args;
    if out.is_none() && !output.is_json {
        return Err(CommandError::usage("--out is required: specify an output directory, or use --json"));
    }
    if window < Duration::from_secs(1) {
        return Err(CommandError::usage("--window must be 1s or more"));
    }

    let options =
        TriageOptions { jobs: jobs.unwrap_or(0), top, max_signatures, window, ..triage_options(rules, output.program) };
    with_capture(&dir, |capture| {
        let triage = capture.triage(&Filter::new(&filter.selection(), capture)?, &options)?;

        let out = match out {
            Some(out) if !output.is_json => out,
            _ if is_report => return print_json_document(triage.report()),
            _ => return output.document(&triage),
        };

        let summary_file = if is_report {
            triage.write_report(&out, has_html)?;
            "report.json"
        } else {
            triage.write(&out, has_html)?;
            "summary.md"
        };
        let first = out.join(if has_html { "report.html" } else { summary_file });
        print(&format!("{triage}\nWrote {}; begin with {}", out.display(), first.display()))
    })
}

fn diff(args: DiffArgs, output: Output) -> Result<(), CommandError> {
    let a = Capture::open(&args.a)?;
    let b = Capture::open(&args.b)?;
    let diff = Diff::new(&a, &b, &triage_options(args.rules, output.program))?;

    let printed = if args.baseline || args.ci { output.document(diff.judgement()) } else { output.document(&diff) };
    print_named_losses(&args.a, &a);
    print_named_losses(&args.b, &b);

    let verdict = diff.judgement().verdict;
    if args.ci && args.fail_on.iter().any(|failing| failing == verdict) {
        return Err(CommandError::new(Cause::Findings, format!("the verdict is {verdict}")));
    }
    printed
}

fn open_bucket(url: &str, concurrency: usize) -> Result<Bucket, CommandError> {
    let bucket = Bucket::open(url, concurrency)?;
    for warning in bucket.warnings() {
        warn(warning);
    }
    Ok(bucket)
}

fn upload(args: &UploadArgs, output: Output) -> Result<(), CommandError> {
    let expiry = args.share.then_some(args.expiry);
    if expiry.is_some_and(|expiry| expiry > MAX_EXPIRY || expiry.as_secs() == 0) {
        return Err(CommandError::usage("--expiry must be between 1s and 168h"));
    }

    with_capture(&args.dir, |capture| {
        let upload = async { Ok(open_bucket(&args.to, args.concurrency)?.upload(capture, expiry, args.force).await?) };
        output.summary(&block_on(upload)?)
    })
}
