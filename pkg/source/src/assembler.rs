//! Turns the lines of one input into entries: cuts long lines, joins stack traces, and makes times
//! unique.
//!
//! Each line comes with a *mark*, the source's record of where it was. A mark is returned with the
//! chunk that contains its line, so a position never covers a line that is still held.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tailwater_meaning::{Section, TimeRules};
use tailwater_model::format::{format_bytes, format_duration};
use tailwater_model::{Labels, Timestamp};
use tokio::time::Instant;

use crate::context::Context;
use crate::json_array::JsonArray;
use crate::{Chunk, Detail, NoticeKind, Stream, lines, multiline, own_times};

const MAX_BEHIND: Duration = Duration::from_secs(3600);
const MAX_AHEAD: Duration = Duration::from_secs(60);
/// Most writers that have a held entry. A further one completes the entry that has waited longest.
const MAX_WRITERS: usize = 256;

/// Numbers the lines of a stream that have the same time, because servers take equal entries for
/// one. A line that is read again gets the same number.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UniqueTimes {
    /// The last distinct times with their counts, newest first.
    recent: [(Timestamp, i64); 4],
}

impl UniqueTimes {
    pub(crate) fn next(&mut self, time: Timestamp) -> Timestamp {
        if let Some((_, count)) = self.recent.iter_mut().find(|(known, _)| *known == time) {
            *count += 1;
            return Timestamp(time.0.saturating_add(*count));
        }

        self.recent.rotate_right(1);
        self.recent[0] = (time, 0);
        time
    }
}

/// [`UniqueTimes`] for a source whose every line names its stream, and whose times have any order.
#[derive(Default)]
pub(crate) struct UniqueTimesByStream {
    current: HashMap<(u64, Timestamp), i64>,
    /// The map before it was full. Counts that are still in use move back.
    previous: HashMap<(u64, Timestamp), i64>,
}

impl UniqueTimesByStream {
    const MAX_COUNTS: usize = 50_000;

    pub(crate) fn next(&mut self, labels: &Labels, time: Timestamp) -> Timestamp {
        if self.current.len() >= Self::MAX_COUNTS {
            self.previous = std::mem::take(&mut self.current);
        }

        let key = (labels.loki_hash(), time);
        let count = self.current.entry(key).or_insert_with(|| self.previous.remove(&key).unwrap_or(0));
        *count += 1;
        Timestamp(time.0.saturating_add(*count - 1))
    }
}

/// Reports once that the times of a source are implausible.
#[derive(Default)]
pub(crate) struct ClockCheck {
    /// The greatest time that is known not to be ahead. It saves reading the clock for each line.
    limit: Timestamp,
    has_reported: bool,
}

impl ClockCheck {
    /// Compares `time` with our clock, and with the time that it is expected to follow.
    pub(crate) fn check(&mut self, context: &Context, name: &str, time: Timestamp, expected: Timestamp) {
        if self.has_reported {
            return;
        }
        if time > self.limit {
            self.limit = Timestamp::now().saturating_add(MAX_AHEAD);
        }

        let behind = expected.since(time);
        let difference = if time > self.limit {
            format!("{} ahead", format_duration(time.since(Timestamp::now())))
        } else if behind > MAX_BEHIND {
            format!("{} behind", format_duration(behind))
        } else {
            return;
        };

        self.has_reported = true;
        let text = format!("the time of a line is {difference}, so a clock is wrong; times are sent as they are");
        context.sink.notify(NoticeKind::Warning, name, text);
    }
}

/// The text to send for a line of `size` bytes, of which `text` is all or the beginning.
pub(crate) fn fit<'a>(context: &Context, name: &str, text: &'a [u8], size: u64) -> Cow<'a, [u8]> {
    let limit = context.options.max_line_bytes;
    if text.len() <= limit && size <= text.len() as u64 {
        return text.into();
    }

    context.sink.count(name, |counts| counts.cut += 1);
    let has_flag = context.options.job.is_none() && context.options.kubernetes.session.is_none();
    let advice = if has_flag { "; --max-line-size raises this" } else { "" };
    let notice = format!("a line is cut to {}{advice}", format_bytes(limit as u64));
    context.sink.notify(NoticeKind::Warning, name, notice);
    lines::cut(text, size.max(text.len() as u64), limit).into()
}

/// The origin of a line in an input that many programs share.
pub(crate) struct Writer {
    /// Only lines with equal keys are joined.
    pub(crate) key: u64,
    /// The stream of the entry, if the line begins one.
    pub(crate) stream: Arc<Stream>,
}

/// One output of the input, with the entry that waits for further lines.
struct Output<M> {
    stream: Arc<Stream>,
    /// The key of its present [`Writer`].
    writer: u64,
    detail: Option<Detail>,
    text: Vec<u8>,
    /// Marks of the held lines. Empty if no entry is held.
    marks: Vec<M>,
    first_time: Timestamp,
    last_time: Timestamp,
    /// `None` unless the input is a file or pipe whose lines are joined.
    array: Option<JsonArray>,
    /// The rules, if the lines have the times that their text names.
    own_times: Option<TimeRules>,
    section: Section,
    /// `None` until it is asked for after the last line.
    deadline: Option<Instant>,
}

pub(crate) struct Assembler<M> {
    context: Arc<Context>,
    outputs: Vec<Output<M>>,
    pub(crate) chunk: Chunk,
    marks: Vec<M>,
    /// The detail of the entry that the next line begins, if it begins one.
    pub(crate) next_detail: Option<Detail>,
    /// The same for its stream, if that is not the output's.
    next_stream: Option<Arc<Stream>>,
    /// True if the times do not tell the order of writing.
    keeps_order: bool,
}

impl<M: Copy> Assembler<M> {
    pub(crate) fn new(context: &Arc<Context>) -> Self {
        Self {
            context: Arc::clone(context),
            outputs: Vec::new(),
            chunk: Chunk::default(),
            marks: Vec::new(),
            next_detail: None,
            next_stream: None,
            keeps_order: false,
        }
    }

    /// Sets the stream of each output for the following lines.
    pub(crate) fn set_streams(&mut self, streams: &[Arc<Stream>]) {
        if self.outputs.iter().map(|output| &output.stream).eq(streams) {
            return;
        }

        self.release_all();
        self.outputs.clear();
        self.outputs.extend(streams.iter().map(Output::new));
    }

    /// Takes the entries of the input that this one continues. Held lines get `mark`.
    #[cfg(feature = "kubernetes")]
    pub(crate) fn take_over(&mut self, previous: &mut Self, mark: M) {
        let streams: Vec<_> = self.outputs.iter().map(|output| Arc::clone(&output.stream)).collect();
        std::mem::swap(self, previous);
        self.set_streams(&streams);

        for output in &mut self.outputs {
            output.marks.fill(mark);
            output.deadline = None;
        }
    }

    /// Declares that [`crate::Options::own_times`] applies to the lines of the present outputs.
    pub(crate) fn use_own_times(&mut self) {
        for output in &mut self.outputs {
            output.own_times.clone_from(&self.context.options.own_times);
            output.array =
                matches!(self.context.options.multiline, crate::Multiline::StackTraces).then(JsonArray::default);
        }
        self.keeps_order = self.context.options.own_times.is_some();
    }

    /// Adds a line to an output that [`Self::set_streams`] has created. See [`fit`] for `size`.
    pub(crate) fn push(&mut self, output: usize, time: Timestamp, text: &[u8], size: u64, mark: M) {
        let held = &mut self.outputs[output];
        let array = held.array.as_mut().filter(|_array| size <= text.len() as u64);
        let Some(split) = array.and_then(|array| array.split(text)) else {
            return self.join(output, time, text, size, mark);
        };
        if split.follows_bracket {
            held.text.clear();
            self.marks.append(&mut held.marks);
        }

        for (index, part) in (split.added_before..).zip(split.lines) {
            let time = own_times::of_array_part(self.outputs[output].own_times.as_ref(), part, time, index);
            self.join(output, time, part, 0, mark);
        }
    }

    fn join(&mut self, output: usize, time: Timestamp, text: &[u8], size: u64, mark: M) {
        let options = &self.context.options;
        let output = &mut self.outputs[output];
        let detail = self.next_detail.take();
        let stream = self.next_stream.take();
        let text = fit(&self.context, &output.stream.name, text, size);
        if let Some(hint) = options.trace_hint.check(&text) {
            self.context.sink.notify(NoticeKind::Info, &output.stream.name, hint);
        }

        let has_room = multiline::has_room(&output.text, output.marks.len(), &text, options.max_line_bytes);

        if has_room && let Some(section) = options.multiline.follow(output.section, &output.text, &text) {
            output.section = section;
            output.text.push(b'\n');
        } else {
            output.release(&mut self.chunk, &mut self.marks);
            if let Some(stream) = stream {
                output.stream = stream;
            }
            output.detail = detail;
            output.section = options.multiline.begin(&text);
            output.first_time = time;
            if output.section == Section::COMPLETE {
                self.marks.push(mark);
                self.chunk.push(&output.stream, time, &text);
                self.chunk.attach(detail);
                return;
            }
        }

        output.text.extend_from_slice(&text);
        output.marks.push(mark);
        output.last_time = time;
        output.deadline = None;
    }

    /// Like [`Self::push`], for an input without fixed outputs. Returns the mark of the first line
    /// of the entry that the line belongs to.
    pub(crate) fn push_from(&mut self, writer: Writer, time: Timestamp, text: &[u8], size: u64, mark: M) -> M {
        let index = self.output_of(&writer);
        self.outputs[index].writer = writer.key;
        self.next_stream = Some(writer.stream);
        self.push(index, time, text, size, mark);
        self.outputs[index].marks.first().copied().unwrap_or(mark)
    }

    /// The output that holds an entry of the writer, or else one that holds none.
    fn output_of(&mut self, writer: &Writer) -> usize {
        let own = self.outputs.iter().position(|output| output.writer == writer.key && !output.marks.is_empty());
        if let Some(index) = own.or_else(|| self.outputs.iter().position(|output| output.marks.is_empty())) {
            return index;
        }

        if self.outputs.len() < MAX_WRITERS {
            self.outputs.push(Output::new(&writer.stream));
            return self.outputs.len() - 1;
        }

        let oldest = (0..self.outputs.len()).min_by_key(|index| self.outputs[*index].last_time).unwrap_or_default();
        let output = &mut self.outputs[oldest];
        if output.marks.len() > 1 {
            let text = format!("more than {MAX_WRITERS} programs write at once, so a stack trace may be split");
            self.context.sink.notify(NoticeKind::Warning, &self.context.name, text);
        }
        output.release(&mut self.chunk, &mut self.marks);
        oldest
    }

    /// The number of lines in held entries.
    pub(crate) fn held_lines(&self) -> usize {
        self.outputs.iter().map(|output| output.marks.len()).sum()
    }

    /// The moment for the next [`Self::release_due`]. `None` if no entry is held.
    pub(crate) fn deadline(&mut self) -> Option<Instant> {
        let rule = &self.context.options.multiline;
        let held = self.outputs.iter_mut().filter(|output| !output.marks.is_empty());
        let deadlines = held.map(|Output { deadline, section, text, .. }| {
            *deadline.get_or_insert_with(|| Instant::now() + rule.wait(*section, text))
        });
        deadlines.min()
    }

    /// Completes the entries that have waited long enough.
    pub(crate) fn release_due(&mut self) {
        self.release_if(|output| output.deadline.is_some_and(|deadline| deadline <= Instant::now()));
    }

    /// Completes the entries whose wait had ended when the source wrote a line at `time`. So
    /// history is joined as live lines are.
    pub(crate) fn release_before(&mut self, time: Timestamp) {
        let has_whole_seconds = time.0 % 1_000_000_000 == 0;
        let shortest = if has_whole_seconds { Duration::from_secs(1) } else { multiline::SHORT_WAIT };
        for output in self.outputs.iter_mut().filter(|output| !output.marks.is_empty()) {
            let pause = time.since(output.last_time);
            let rule = &self.context.options.multiline;
            if pause > shortest && pause > rule.wait(output.section, &output.text) {
                output.release(&mut self.chunk, &mut self.marks);
            }
        }
    }

    pub(crate) fn release_all(&mut self) {
        self.release_if(|_| true);
    }

    fn release_if(&mut self, is_due: impl Fn(&Output<M>) -> bool) {
        for output in self.outputs.iter_mut().filter(|output| !output.marks.is_empty() && is_due(output)) {
            output.release(&mut self.chunk, &mut self.marks);
        }
    }

    /// The mark of the first line of each held entry.
    pub(crate) fn held(&self) -> impl Iterator<Item = M> {
        self.outputs.iter().filter_map(|output| output.marks.first().copied())
    }

    /// Removes the complete entries and the marks of their lines.
    pub(crate) fn take(&mut self) -> (Chunk, Vec<M>) {
        if self.outputs.len() > 1 && !self.keeps_order {
            self.chunk.sort_by_time();
        }
        (std::mem::take(&mut self.chunk), std::mem::take(&mut self.marks))
    }
}

impl<M> Output<M> {
    fn new(stream: &Arc<Stream>) -> Self {
        Self {
            stream: Arc::clone(stream),
            writer: 0,
            detail: None,
            text: Vec::new(),
            marks: Vec::new(),
            first_time: Timestamp::MIN,
            last_time: Timestamp::MIN,
            array: None,
            own_times: None,
            section: Section::default(),
            deadline: None,
        }
    }

    fn release(&mut self, chunk: &mut Chunk, marks: &mut Vec<M>) {
        /// Capacity that an idle input keeps.
        const KEPT_BYTES: usize = 4 << 10;
        if !self.marks.is_empty() {
            let time = own_times::of_joined(self.own_times.as_ref(), &self.text, self.last_time);
            chunk.push(&self.stream, time.unwrap_or(self.first_time), &self.text);
            chunk.attach(self.detail);
            marks.append(&mut self.marks);
            self.text.clear();
            self.text.shrink_to(KEPT_BYTES);
        }
    }
}

/// The pieces of a line that a container runtime has split, in bounded memory.
#[derive(Default)]
pub(crate) struct Pieces {
    /// The time of the line. `None` if it has no piece yet.
    pub(crate) time: Option<Timestamp>,
    pub(crate) text: Vec<u8>,
    pub(crate) size: u64,
}

impl Pieces {
    pub(crate) fn add(&mut self, time: Timestamp, piece: &[u8], max_bytes: usize) {
        self.time.get_or_insert(time);
        let room = max_bytes.saturating_sub(self.text.len());
        self.text.extend_from_slice(&piece[..piece.len().min(room)]);
        self.size += piece.len() as u64;
    }
}

/// Returns at `deadline`, and never without one. Cancel-safe.
pub(crate) async fn wait_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Multiline, testing};

    fn joined(multiline: Multiline, text: &str) -> Vec<String> {
        let context = testing::context(|options| options.multiline = multiline);
        let mut assembler = Assembler::new(&context);
        assembler.set_streams(&[context.stream("a", &[], &[])]);
        for line in text.split('\n') {
            assembler.push(0, Timestamp(1), line.as_bytes(), 0, ());
        }

        assembler.deadline();
        assembler.release_all();
        assembler.take().0.entries().map(|entry| String::from_utf8_lossy(entry.line).into_owned()).collect()
    }

    #[test]
    fn stack_traces_become_one_entry() {
        let python = "Traceback (most recent call last):\n  File \"a.py\"\nKeyError: 1";
        let entries = [
            "java.lang.Error: a\n\tat A.b(A.java:1)\nCaused by: b\n... 3 more",
            &format!("{python}\n\nDuring handling of the above exception, another occurred:\n\n{python}"),
            "Starting",
            "panic: a\n\ngoroutine 1 [running]:\nmain.main()\n\t/a.go:1",
            "2026/01/02 15:04:05 order {\n  id: 1\n}",
            "{\"a\":1}",
            "  indented after JSON",
            "",
            "last",
        ];
        assert_eq!(joined(Multiline::StackTraces, &entries.join("\n")), entries);
    }

    #[test]
    fn a_start_pattern_replaces_the_rules_and_entries_are_bounded() {
        let start = || Multiline::StartsWith(regex::bytes::Regex::new(r"^\d").unwrap());
        assert_eq!(joined(start(), "1\na\n\nb\n2"), ["1\na\n\nb", "2"]);
        let lengths: Vec<_> = joined(start(), &["a"; 600].join("\n")).iter().map(|e| e.lines().count()).collect();
        assert_eq!(lengths, [500, 100]);
    }

    #[test]
    fn equal_times_are_numbered_also_if_others_lie_between() {
        let mut times = UniqueTimes::default();
        assert_eq!([100, 100, 200, 100, 200].map(|time| times.next(Timestamp(time)).0), [100, 101, 200, 102, 201]);
    }
}
