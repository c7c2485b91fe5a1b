use proptest::prelude::*;
use tailwater_model::LogId;
use tailwater_visibility::View;

use super::*;
use crate::tail::checkpoint::Frontier;
use crate::tail::delivered::Delivered;
use crate::tail::feed::FeedTenant;
use crate::tail::losses::{LossId, LostLog, ReportedGap};
use crate::tail::sources::{Positions, SourceId};

fn feed_key(tenants: &[&str], query: &str) -> FeedKey {
    let tenant = |id: &&str| FeedTenant { view: View::unrestricted(TenantId::parse(id).unwrap()), detect_level: true };
    FeedKey {
        tenants: tenants.iter().map(tenant).collect(),
        names_tenants: tenants.len() > 1,
        query: query.to_owned(),
        encoding: TailEncoding::Legacy,
        delay: Duration::from_secs(2),
        notices: false,
        resume: true,
        purpose: tailwater_wire::log::FollowPurpose::Tail,
    }
}

fn codec() -> TokenCodec {
    TokenSecret::new(Some(b"secret")).codec_for(&feed_key(&["a", "b"], "{}"))
}

fn source_key(log: u128, tenant: &str) -> SourceKey {
    SourceKey { log: LogId::from_u128(log), tenant: TenantId::parse(tenant).unwrap() }
}

fn any_sort_key() -> impl Strategy<Value = SortKey> {
    prop_oneof![
        any::<i64>().prop_map(|time| SortKey::end_of(Timestamp(time))),
        (any::<i64>(), any::<i64>(), 0usize..9, any::<u64>(), any::<u32>()).prop_map(|(a, b, source, seq, i)| {
            SortKey::from_parts((Timestamp(a), Timestamp(b), SourceId::new(source), Seq::new(seq), i))
        }),
    ]
}

fn any_checkpoint() -> impl Strategy<Value = PortableCheckpoint> {
    let sources = prop::collection::hash_set((0u128..5, prop_oneof![Just("a"), Just("b")]), 0..6);
    let seqs = prop::collection::vec(any::<[u64; 4]>(), 6);
    (sources, seqs, any_sort_key(), any_sort_key(), any::<bool>()).prop_map(
        |(sources, seqs, completed, current, same)| {
            let source_keys: Arc<[SourceKey]> =
                sources.into_iter().map(|(log, tenant)| source_key(log, tenant)).collect();
            let positions = |column: usize| -> Arc<Positions> {
                Arc::new(seqs[..source_keys.len()].iter().map(|seqs| Seq::new(seqs[column])).collect())
            };
            let completed = Frontier { consumed: positions(1), until: completed };
            let current = if same { completed.clone() } else { Frontier { consumed: positions(2), until: current } };
            let (start, emitted_through) = (positions(0), positions(3));
            let checkpoint = Checkpoint { start, completed, current, emitted_through };
            PortableCheckpoint::new(Arc::clone(&source_keys), checkpoint)
        },
    )
}

fn any_resume_point() -> impl Strategy<Value = ResumePoint> {
    let checkpoints = prop::collection::vec(any_checkpoint(), 0..3);
    let catch_up = (checkpoints, any_checkpoint(), any::<Option<u64>>(), any_sort_key(), any::<bool>());
    let history = (any_checkpoint(), any::<i64>(), any::<u32>(), any::<Option<(i64, u64, u64)>>());
    prop_oneof![
        prop::collection::vec(any_checkpoint(), 0..5).prop_map(ResumePoint::Checkpoints),
        catch_up.prop_map(|(checkpoints, target, after, last, has_partial)| {
            let unfinished = target.source_keys().iter().map(|key| (key.clone(), after.map(Seq::new))).collect();
            let partial = target.source_keys().first().filter(|_| has_partial);
            let partial = partial.map(|key| PartialRead { source_key: key.clone(), through: Seq::new(7), last });
            ResumePoint::CatchUp { checkpoints, target, unfinished, partial }
        }),
        history.prop_map(|(checkpoint, start, limit, last_sent)| {
            let last_sent = last_sent.map(|(timestamp, stream_hash, lines)| LastSentLine {
                timestamp: Timestamp(timestamp),
                stream_hash,
                lines,
            });
            let (start, limit) = (Timestamp(start), limit as usize);
            ResumePoint::History(HistoryProgress { checkpoint, start, limit, pending_lines: 3, last_sent })
        }),
    ]
}

proptest! {
    #[test]
    fn tokens_round_trip(origin in any::<i64>(), resume_point in any_resume_point()) {
        let text = codec().encode(Timestamp(origin), &resume_point);
        let has_too_many =
            matches!(&resume_point, ResumePoint::Checkpoints(checkpoints) if checkpoints.len() > MAX_CHECKPOINTS);
        prop_assert_eq!(text.is_none(), has_too_many);
        if let Some(text) = text {
            let token = codec().decode(&text).unwrap();
            prop_assert_eq!((token.origin, token.delay), (Timestamp(origin), Duration::from_secs(2)));
            prop_assert_eq!(format!("{:?}", token.resume_point), format!("{resume_point:?}"));
        }
    }

    #[test]
    fn settled_losses_round_trip(
        resume_point in any_resume_point(),
        ids in prop::option::of(prop::collection::vec(any::<u32>(), 0..9)),
        gaps in prop::collection::vec((any::<u32>(), 0..1000_u64, 1000..=u64::MAX), 0..3),
    ) {
        let gaps = gaps.into_iter().map(|(id, after, through)| ReportedGap {
            id: LossId(id),
            range: tailwater_model::SeqRange::new(Seq::new(after), Seq::new(through)),
        });
        let settled = ids.map(|ids| SettledLosses { logs: ids.into_iter().map(LossId).collect(), gaps: gaps.collect() });
        let text = codec().encode_with(Timestamp(1), &resume_point, None, settled.as_ref()).unwrap();
        let token = codec().decode(&text).unwrap();
        prop_assert_eq!(format!("{:?}", token.resume_point), format!("{resume_point:?}"));
        prop_assert_eq!(token.settled_losses, settled);
    }

    #[test]
    fn foreign_input_is_refused(bytes in prop::collection::vec(any::<u8>(), 0..300), text in "\\PC{0,80}") {
        prop_assert_eq!(codec().decode(&BASE64_URL_SAFE_NO_PAD.encode(&bytes)).err(), Some(TokenError::Invalid));
        prop_assert_eq!(codec().decode(&text).err(), Some(TokenError::Invalid));
        // A valid signature does not make the body well-formed.
        let mut body = codec().header(Timestamp(0));
        body.extend_from_slice(&bytes);
        let _result = codec().decode(&codec().secret.sign(body).unwrap());
    }

    #[test]
    fn flipped_bits_are_refused(resume_point in any_resume_point(), bit in any::<prop::sample::Index>()) {
        let Some(text) = codec().encode(Timestamp(1), &resume_point) else { return Ok(()) };
        let mut bytes = BASE64_URL_SAFE_NO_PAD.decode(&text).unwrap();
        let bit = bit.index(bytes.len() * 8);
        bytes[bit / 8] ^= 1 << (bit % 8);
        prop_assert_eq!(codec().decode(&BASE64_URL_SAFE_NO_PAD.encode(&bytes)).err(), Some(TokenError::Invalid));
        let cut = text.len() - 1 - bit % text.len().min(60);
        prop_assert_eq!(codec().decode(&text[..cut]).err(), Some(TokenError::Invalid));
    }
}

/// Clients keep tokens over an update: a change of these bytes needs a new [`VERSION`].
#[test]
fn token_format_is_stable() {
    let source_keys: Arc<[SourceKey]> = [source_key(7, "a"), source_key(300, "b")].into();
    let positions = |seqs: [u64; 2]| -> Arc<Positions> { Arc::new(seqs.map(Seq::new).into_iter().collect()) };
    let until = SortKey::from_parts((Timestamp(1 << 60), Timestamp(5), SourceId::new(1), Seq::new(1000), 3));
    let checkpoint = Checkpoint {
        start: positions([5, 900]),
        completed: Frontier { consumed: positions([300, 1000]), until: SortKey::end_of(Timestamp(-9)) },
        current: Frontier { consumed: positions([u64::MAX, 1001]), until },
        emitted_through: positions([4, 999]),
    };
    let target = PortableCheckpoint::new(Arc::clone(&source_keys), checkpoint);
    let partial = PartialRead { source_key: source_keys[1].clone(), through: Seq::new(1001), last: until };
    let catch_up = ResumePoint::CatchUp {
        checkpoints: vec![target.clone()],
        target: target.clone(),
        unfinished: vec![(source_keys[0].clone(), None), (source_keys[1].clone(), Some(Seq::new(200)))],
        partial: Some(partial),
    };
    let last_sent = Some(LastSentLine { timestamp: Timestamp(77), stream_hash: u64::MAX, lines: 2 });
    let history = HistoryProgress { checkpoint: target, start: Timestamp(-1), limit: 100, pending_lines: 3, last_sent };
    let encode = |resume_point| codec().encode(Timestamp(1_800_000_000_000_000_000), &resume_point).unwrap();
    let expected = concat!(
        "AW27NjdUGDvx0vWG2fDR-daAgKC70p3x-jGAqNa5BwIAAAAAAAAAAAAAAAAAAAAHAAAAAAAAAAAAAAAAAAABLAIAAA",
        "EBAQECAQUB0ATZBIQHxgECAgERAACAgICAgICAgCAKAegHAwIBBQHQBNkEhAfGAQICAREAAICAgICAgICAIAoB6AcD",
        "AgAAAQHIAQEB6QcAgICAgICAgIAgCgHoBwO7nCvi9ebBdYldLYy0DQJpEqmwCgTC4mPTPvvsuEINoQ",
    );
    assert_eq!(encode(catch_up), expected);
    let expected = concat!(
        "AW27NjdUGDvx0vWG2fDR-daAgKC70p3x-jGAqNa5BwIAAAAAAAAAAAAAAAAAAAAHAAAAAAAAAAAAAAAAAAABLAIAAA",
        "EBAgIBBQHQBNkEhAfGAQICAREAAICAgICAgICAIAoB6AcDAWQDAZoB____________AQIkq3CQciHlcEoamRB7sAnz",
        "lUhM3GC6mHl5FQrfwSeXzw",
    );
    assert_eq!(encode(ResumePoint::History(history)), expected);
}

#[test]
fn ids_of_losses_are_stable() {
    assert_eq!(LostLog::new(LogId::from_u128(7), 2, 3).id, LossId(0x35cf_3bed));
}

#[test]
fn tokens_are_bound_to_query_tenants_and_secret() {
    let secret = TokenSecret::new(Some(b"secret"));
    let token = codec().encode(Timestamp(1), &ResumePoint::Checkpoints(Vec::new())).unwrap();
    assert!(token.len() < 100, "{}", token.len());
    for other in [feed_key(&["a"], "{}"), feed_key(&["a", "c"], "{}"), feed_key(&["a", "b"], "{x}")] {
        assert_eq!(secret.codec_for(&other).decode(&token).err(), Some(TokenError::Mismatch));
    }
    let encoding = TailEncoding::V1 { categorize: false, flags: Vec::new() };
    let other = FeedKey { encoding, ..feed_key(&["a", "b"], "{}") };
    assert_eq!(secret.codec_for(&other).decode(&token).err(), Some(TokenError::Mismatch));
    // The delay may differ: the token contains it.
    let other = FeedKey { delay: Duration::ZERO, ..feed_key(&["a", "b"], "{}") };
    assert_eq!(secret.codec_for(&other).decode(&token).unwrap().delay, Duration::from_secs(2));
    for secret in [None, Some(&b"other"[..])] {
        let codec = TokenSecret::new(secret).codec_for(&feed_key(&["a", "b"], "{}"));
        assert_eq!(codec.decode(&token).err(), Some(TokenError::Invalid));
    }
}

/// Characters per log of a token for logs with long histories: of a live tail, and during a
/// catch-up.
fn token_bytes_per_log(logs: u64) -> (usize, usize) {
    let source_keys: Arc<[SourceKey]> = (0..logs).map(|log| source_key(u128::from(log) << 64 | 7, "a")).collect();
    let positions = |offset: u64| -> Arc<Positions> {
        Arc::new((0..logs).map(|log| Seq::new(3_000_000_000 + log * 1000 + offset)).collect())
    };
    let checkpoint = |offset: u64| {
        let frontier =
            |more| Frontier { consumed: positions(offset + more), until: SortKey::end_of(Timestamp(1 << 60)) };
        let (start, emitted_through) = (positions(0), positions(offset));
        let checkpoint = Checkpoint { start, completed: frontier(50), current: frontier(90), emitted_through };
        PortableCheckpoint::new(Arc::clone(&source_keys), checkpoint)
    };
    let live = ResumePoint::Checkpoints(vec![checkpoint(10_000_000)]);
    let unfinished = source_keys.iter().map(|key| (key.clone(), Some(Seq::new(3_000_000_000)))).collect();
    let (checkpoints, target) = (vec![checkpoint(10_000_000)], checkpoint(20_000_000));
    let catch_up = ResumePoint::CatchUp { checkpoints, target, unfinished, partial: None };
    let len = |resume_point| codec().encode(Timestamp(1 << 60), resume_point).map_or(usize::MAX, |text| text.len());
    ((len(&live) - 100) / logs as usize, (len(&catch_up) - 150) / logs as usize)
}

#[test]
fn tokens_hold_over_a_hundred_logs() {
    let (live, catch_up) = token_bytes_per_log(80);
    assert!(live <= 45 && catch_up <= 80, "{live} {catch_up}");
    const { assert!(MAX_TOKEN_BYTES / 45 > 180 && MAX_TOKEN_BYTES / 80 > 100) };
}

#[test]
fn oversized_resume_points_have_no_token() {
    let token = |sources: u64| {
        let source_keys: Arc<[SourceKey]> = (0..sources).map(|log| source_key(log.into(), "a")).collect();
        let heads = (0..sources).map(|seq| Seq::new(1_000_000 + seq)).collect();
        codec().encode_checkpoint(Timestamp(1), &source_keys, &Checkpoint::initial(heads), None)
    };
    assert!(token(200).is_some_and(|token| token.len() <= MAX_TOKEN_BYTES));
    assert_eq!(token(1000), None);
    assert_eq!(codec().missing_reason(), TOO_LONG);
    assert_eq!(TokenCodec { secret: TokenSecret(Keys::default()), ..codec() }.missing_reason(), NO_SECRET);
}

/// Returns the position of a tail that has passed unread lines in all its logs, and these lines.
fn backlog_in_every_log(logs: usize) -> (ResumePoint, BacklogPoint) {
    let mut random = fastrand::Rng::with_seed(1);
    let origin = Timestamp(1 << 60);
    let source_keys: Arc<[SourceKey]> = (0..logs).map(|_| source_key(random.u128(..), "a")).collect();
    let mut heads = vec![0; logs];

    let mut checkpoints = Vec::new();
    for _ in 0..2 {
        heads.iter_mut().for_each(|head| *head += random.u64(..100_000));
        let mut checkpoint = Checkpoint::initial(heads.iter().copied().map(Seq::new).collect());
        checkpoint.completed.until = SortKey::end_of(Timestamp(random.i64(1 << 60..1 << 61)));
        checkpoint.current.until = checkpoint.completed.until;
        checkpoints.push(PortableCheckpoint::new(Arc::clone(&source_keys), checkpoint));
    }

    let delivered = Delivered::new(origin, checkpoints[0].clone());
    let unread = source_keys.iter().map(|key| Unread::new(&delivered, &checkpoints[1], key).unwrap()).collect();
    let floor = Place { origin, resume_point: ResumePoint::Checkpoints(delivered.checkpoints) };
    (ResumePoint::Checkpoints(checkpoints.split_off(1)), BacklogPoint { floor, unread })
}

#[test]
fn tokens_hold_a_backlog_in_seventy_logs() {
    let (position, backlog) = backlog_in_every_log(70);
    let text = codec().encode_with_backlog(Timestamp(7), &position, &backlog, None).unwrap();

    let token = codec().decode(&text).unwrap();
    assert_eq!(token.origin, Timestamp(7));
    assert_eq!(format!("{:?}", token.resume_point), format!("{position:?}"));
    assert_eq!(format!("{:?}", token.backlog), format!("{:?}", Some(backlog)));
}

/// A token of the floor alone would repeat lines without a notice.
#[test]
fn oversized_backlog_has_no_token() {
    let (position, backlog) = backlog_in_every_log(150);

    assert!(codec().encode(backlog.floor.origin, &backlog.floor.resume_point).is_some());
    assert_eq!(codec().encode_with_backlog(Timestamp(7), &position, &backlog, None), None);
}
