//! Tests of retention, in memory and on disk.

use super::*;

static REDACTOR: Redactor = Redactor::new(&proto::SCHEMA);
const SUBJECT_NAME: SubjectName = |subject, _| Some(format!("name of {subject}"));

fn describe(number: &[u8]) -> (wire::Summary, Bytes) {
    let subject = String::from_utf8_lossy(number).into_owned();
    let summary = wire::Summary { operation: format!("o{subject:0>4}"), subject, ..<_>::default() };
    let operation = proto::work::state::v1::Operation { input: "secret".into(), ..<_>::default() };
    (summary, operation.encode_to_vec().into())
}

fn begin(recorder: &Arc<Recorder>, number: usize) -> OperationRecording {
    recorder.begin(number.to_string().into(), false, describe).unwrap()
}

fn attempt(recording: &mut OperationRecording, failures: u32) {
    recording.begin_transition(wire::Position { failures, ..<_>::default() });
    recording.end_transition(wire::Position::default());
}

fn named(text: &str) -> Query {
    Query { text: Some(text.to_owned()), since: None }
}

async fn numbers(recorder: &Recorder, text: &str) -> Vec<u32> {
    let (found, _) = recorder.recordings(&named(text), usize::MAX).await;
    found.iter().flat_map(|recording| &recording.transitions).map(|transition| transition.number).collect()
}

#[test]
fn long_recordings_retain_their_start_and_end() {
    world_sim::run(async {
        let recorder = Recorder::start(&world_sim::world(), None, SUBJECT_NAME, &REDACTOR);
        let (mut stuck, mut long) = (begin(&recorder, 1), begin(&recorder, 2));
        for failures in 0..500 {
            attempt(&mut stuck, failures);
            attempt(&mut long, 0);
        }
        assert_eq!(numbers(&recorder, "name of 1").await, [1, 2, 3, 500]);
        let retained = numbers(&recorder, "O0002").await;
        assert_eq!((retained.len(), retained[0], retained.last()), (buffer::TRANSITIONS_MAX, 1, Some(&500)));
        drop((stuck, long));
        assert_eq!(recorder.running_bytes.load(Ordering::Relaxed), 0);
        (3..1000).for_each(|number| drop(begin(&recorder, number)));
        assert_eq!(recorder.summaries(&Query::default()).await.len(), RECENT_MAX);
        recorder.set_enabled(false);
        assert!(recorder.begin(Bytes::new(), false, describe).is_none());
    });
}

#[test]
fn evicted_recordings_supply_a_bounded_number_of_logs() {
    world_sim::run(async {
        let recorder = Recorder::start(&world_sim::world(), None, SUBJECT_NAME, &REDACTOR);
        let attempted = |number| {
            let mut recording = begin(&recorder, number);
            attempt(&mut recording, 0);
            recording
        };
        (0..2 * RECENT_MAX).for_each(|number| drop(attempted(number)));
        assert_eq!(recorder.spare_logs.lock().len(), 1);
        drop((1000..2000).map(attempted).collect::<Vec<_>>());
        assert_eq!(recorder.spare_logs.lock().len(), SPARE_LOGS_MAX);
        assert_eq!(numbers(&recorder, "o1999").await, [1]);
    });
}

#[test]
fn saved_recordings_are_redacted_and_bounded() {
    world_sim::run(async {
        let world = world_sim::world();
        let recorder = Recorder::start(&world, Some("recordings".into()), SUBJECT_NAME, &REDACTOR);
        for number in 0..files::FILES_MAX + 2 {
            let mut recording = begin(&recorder, number);
            attempt(&mut recording, 0);
            recording.set_outcome(if number == 7 { Outcome::Succeeded } else { Outcome::Failed });
            recording.save();
            drop(recording);
            world.sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(recorder.summaries(&Query::default()).await.len(), files::FILES_MAX);
        for (number, count) in [(0, 0), (1, 1), (7, 0)] {
            let (found, _) = recorder.recordings(&named(&format!("name of {number}")), usize::MAX).await;
            assert_eq!(found.len(), count, "{number}");
            assert!(found.iter().all(|recording| !String::from_utf8_lossy(&recording.operation).contains("secret")));
        }
        let (found, omitted) = recorder.recordings(&Query::default(), 1000).await;
        assert!(!found.is_empty() && found.len() + omitted == files::FILES_MAX && omitted > 900);
    });
}
