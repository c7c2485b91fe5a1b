//! Tests of messages that have waited while another member ran their rule.

use std::pin::Pin;

use super::receiver::changes;
use super::*;
use crate::{Firing, Subject, Witness};

/// Another member has told the firing of the pod `over`, and has ended it.
struct OtherMember;

impl Witness for OtherMember {
    fn past_firings(&self, _: Subject) -> Pin<Box<dyn Future<Output = Vec<Firing>> + Send + '_>> {
        Box::pin(async { vec![Firing { labels: firing("over").labels, starts_at: START }] })
    }
}

/// Returns the messages of a member that stops while these alerts wait.
async fn last_messages(alerts: impl IntoIterator<Item = Alert>) -> Vec<String> {
    let mock = Mock::start(200).await;
    let mut all = to_receiver(ReceiverKind::Webhook, &mock.url("/"));
    all.receivers[0].group_wait = HOUR;
    all.external_labels = pairs(&[("region", "north")]);

    let rig = Rig::start(all);
    rig.notifier.set_witness(Box::new(OtherMember));
    rig.send(alerts);
    rig.close().await;
    mock.taken().iter().map(|post| changes(&post.json())).collect()
}

#[tokio::test]
async fn firing_is_not_told_after_another_member_has_ended_it() {
    assert_eq!(last_messages([again(firing("over")), firing("new")]).await, ["+new"]);
    assert!(last_messages([firing("over"), again(firing("old"))]).await.is_empty());
}

#[tokio::test]
async fn resolution_of_a_past_firing_is_still_told() {
    assert_eq!(last_messages([firing("over"), resolved("over")]).await, ["-over"]);
}

#[tokio::test]
async fn later_firing_of_the_same_labels_is_told() {
    assert_eq!(last_messages([Alert { starts_at: START.saturating_add(HOUR), ..firing("over") }]).await, ["+over"]);
}

#[tokio::test]
async fn forgotten_firing_is_neither_lagging_nor_told() {
    let mock = Mock::start(200).await;
    let mut all = to_receiver(ReceiverKind::Webhook, &mock.url("/"));
    all.receivers[0].group_wait = HOUR;
    let later = START.saturating_add(HOUR);
    let rig = Rig::start(all);
    rig.send([firing("over"), Alert { starts_at: later, ..firing("new") }]);

    let Alert { rule, labels, starts_at, .. } = firing("over");
    let past = [Firing { labels, starts_at }];
    for (receiver, lagging_since) in [("other", START), ("team", later)] {
        rig.notifier.forget_past(&Subject { tenant: tenant(), rule: rule.clone(), receiver: receiver.into() }, &past);
        assert_eq!(rig.notifier.lagging(&tenant(), &rule)["team"], lagging_since);
    }

    rig.close().await;
    assert_eq!(mock.taken().iter().map(|post| changes(&post.json())).collect::<Vec<_>>(), ["+new"]);
}
