//! The stream and the level that the fields of an entry give it.

use std::borrow::Cow;
use std::sync::Arc;

use tailwater_meaning::Level;

use super::record::Origin;
use crate::checkpoint::Naming;
use crate::context::{Context, first_of};
use crate::{Stream, syslog};

/// The parts of the name of a unit.
#[derive(Debug, PartialEq, Eq)]
struct UnitName<'a> {
    service: &'a str,
    /// The label `unit`. It has no instance that systemd has made up.
    label: Cow<'a, str>,
    instance: &'a str,
}

impl<'a> UnitName<'a> {
    fn verbatim(unit: &'a str) -> Self {
        Self { service: unit.trim_end_matches(".service"), label: unit.into(), instance: "" }
    }

    fn grouped(unit: &'a str) -> Self {
        let Some((name, kind)) = unit.rsplit_once('.') else { return Self::verbatim(unit) };
        if let Some((service, instance)) = name.split_once('@') {
            let label = if is_serial(instance) { format!("{service}@.{kind}").into() } else { unit.into() };
            return Self { service, label, instance };
        }

        let is_transient = kind == "scope" || name.starts_with("run-");
        let mut dashes = name.match_indices('-').map(|(at, _)| at);
        match dashes.find(|at| is_transient && is_identifier(&name[at + 1..])) {
            Some(at) => {
                let service = &name[..at];
                Self { service, label: format!("{service}.{kind}").into(), instance: &name[at + 1..] }
            }
            None => Self::verbatim(unit),
        }
    }
}

/// Returns true for the instance of a connection, such as `19-10.0.0.1:80-10.0.0.2:5000`, or of a
/// process. People name instances with words, or with one number as in `ceph-osd@3`.
fn is_serial(instance: &str) -> bool {
    let Some((counter, rest)) = instance.split_once('-') else { return false };
    counter.parse::<u64>().is_ok() && (rest.contains(':') || rest.starts_with(|c: char| c.is_ascii_digit()))
}

/// Returns true for a number, a hash or a UUID. One letter may precede each part, as in `p7-i12`.
fn is_identifier(text: &str) -> bool {
    let is_code = |part: &str| {
        let is_long_or_number = part.len() >= 4 || part.contains(|c: char| c.is_ascii_digit());
        is_long_or_number && part.chars().skip(1).all(|c| c.is_ascii_hexdigit())
    };
    let first = text.split('-').next().unwrap_or_default();
    first.contains(|c: char| c.is_ascii_digit()) && text.split('-').all(is_code)
}

impl Origin {
    pub(super) fn stream(&self, context: &Context, naming: Naming) -> Arc<Stream> {
        let pid = self.pid.text();
        let subject = if pid == "1" { self.subject.text() } else { "" };
        let unit = first_of(&[subject, self.user_unit.text(), self.unit.text()]);
        let (unit, container, container_id) = match naming {
            Naming::Verbatim => (UnitName::verbatim(unit), "", ""),
            Naming::Grouped => (UnitName::grouped(unit), self.container_name.text(), self.container_id.text()),
        };

        // Docker's default tag is the ID, which is new for each container.
        let identifier = Some(self.syslog_identifier.text()).filter(|name| *name != container_id).unwrap_or_default();
        let service = first_of(&[container, unit.service, identifier, self.command.text(), "journal"]);
        let labels = [
            ("service_name", service),
            ("job", "systemd-journal"),
            ("unit", &unit.label),
            ("container", container),
            ("syslog_identifier", identifier),
            ("host", self.host.text()),
        ];

        let metadata = [
            ("level", self.priority.text().parse().map_or("", syslog::level)),
            ("pid", pid),
            ("transport", self.transport.text()),
            ("boot_id", self.boot_id.text()),
            ("instance", unit.instance),
            ("container_id", container_id),
        ];
        context.stream(service, &labels, &metadata)
    }

    /// The level of a priority that the program has not chosen. journald gives one to all output of
    /// a unit, and the logging driver of containers one to each of their outputs.
    pub(super) fn default_level(&self) -> Option<Level> {
        match self.priority.text() {
            "6" if self.is_container() || self.transport.text() == "stdout" => Some(Level::Info),
            "3" if self.is_container() => Some(Level::Error),
            _ => None,
        }
    }

    /// The fields that the pieces of a line share. Only its first has the priority that it names,
    /// but a container's priority tells its outputs apart.
    pub(super) fn pipe(&self) -> [&str; 7] {
        [
            self.boot_id.text(),
            self.unit.text(),
            self.pid.text(),
            self.transport.text(),
            self.container_id.text(),
            self.container_name.text(),
            if self.is_container() { self.priority.text() } else { "" },
        ]
    }

    fn is_container(&self) -> bool {
        !first_of(&[self.container_id.text(), self.container_name.text()]).is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_are_no_part_of_a_service() {
        for (unit, expected) in [
            ("nginx.service", "nginx nginx.service "),
            ("app-2.service", "app-2 app-2.service "),
            ("init.scope", "init.scope init.scope "),
            ("getty@tty1.service", "getty getty@tty1.service tty1"),
            ("user@1000.service", "user user@1000.service 1000"),
            ("postgresql@15-main.service", "postgresql postgresql@15-main.service 15-main"),
            ("check@19-10.0.0.1:9200-10.0.0.2:5.service", "check check@.service 19-10.0.0.1:9200-10.0.0.2:5"),
            ("systemd-coredump@0-812-0.service", "systemd-coredump systemd-coredump@.service 0-812-0"),
            ("session-42.scope", "session session.scope 42"),
            ("session-c1.scope", "session session.scope c1"),
            ("run-r5c9a6c1d.service", "run run.service r5c9a6c1d"),
            ("app-gnome-code-4242.scope", "app-gnome-code app-gnome-code.scope 4242"),
            ("vte-spawn-5c9a6c1d-abcd-4f0b.scope", "vte-spawn vte-spawn.scope 5c9a6c1d-abcd-4f0b"),
            ("", "  "),
        ] {
            let name = UnitName::grouped(unit);
            assert_eq!([name.service, &name.label, name.instance].join(" "), expected);
        }
    }
}
