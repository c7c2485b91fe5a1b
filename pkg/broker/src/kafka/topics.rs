//! The choice of topics by names and patterns.

use tailwater_golang::regex::{self, Matcher};

const MAX_NAME_BYTES: usize = 249;

enum Selector {
    Name(String),
    Pattern(String, Box<Matcher>),
}

impl Selector {
    fn parse(text: &str) -> Result<Self, String> {
        if text.starts_with('^') {
            let matcher = regex::compile_unanchored(text).map_err(|error| format!("the pattern {text}: {error}"))?;
            return Ok(Self::Pattern(text.to_owned(), Box::new(matcher)));
        }

        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if (1..=MAX_NAME_BYTES).contains(&text.len()) && text.bytes().all(is_allowed) {
            Ok(Self::Name(text.to_owned()))
        } else {
            Err(format!("{text:?} is no name of a topic; a regular expression begins with ^"))
        }
    }

    fn selects(&self, topic: &str) -> bool {
        match self {
            Self::Name(name) => name == topic,
            // Kafka's own topics have no logs.
            Self::Pattern(_, matcher) => !topic.starts_with("__") && matcher.is_match(topic.as_bytes()),
        }
    }
}

pub(super) struct Topics(Vec<Selector>);

impl Topics {
    pub(super) fn parse(texts: &[String]) -> Result<Self, String> {
        texts.iter().map(|text| Selector::parse(text)).collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn selects(&self, topic: &str) -> bool {
        self.0.iter().any(|selector| selector.selects(topic))
    }

    /// A message for each name and pattern that selects none of `present`.
    pub(super) fn missing(&self, present: &[&str]) -> Vec<String> {
        let unmatched = self.0.iter().filter(|selector| !present.iter().any(|topic| selector.selects(topic)));
        let describe = |selector: &Selector| match selector {
            Selector::Name(name) => format!("the topic {name} does not exist, or this user may not see it"),
            Selector::Pattern(text, _) => format!("no topic that this user may see matches {text}"),
        };
        unmatched.map(describe).collect()
    }

    /// Returns true if a topic is left out although it contains a name. Promtail reads such topics.
    pub(super) fn resembles(&self, topic: &str) -> bool {
        let contains = |selector: &Selector| matches!(selector, Selector::Name(name) if topic.contains(name.as_str()));
        !self.selects(topic) && self.0.iter().any(contains)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_exact_and_patterns_skip_internal_topics() {
        let topics = Topics::parse(&["logs".to_owned(), "^.*s$".to_owned(), "^audit".to_owned()]).unwrap();
        let present = ["logs", "logs-old", "orders", "__consumer_offsets"];

        assert_eq!(present.map(|topic| topics.selects(topic)), [true, false, true, false]);
        assert_eq!(present.map(|topic| topics.resembles(topic)), [false, true, false, false]);
        assert_eq!(topics.missing(&present), ["no topic that this user may see matches ^audit"]);
    }
}
