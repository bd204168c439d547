use super::*;

const BATCHING: Limits =
    Limits { concurrency: 1, batch_size_max: 4, batch_wait: Duration::ZERO, batch_cost: 0, is_preemptible: false };
const SERVER: Limits = Limits { batch_size_max: 1, is_preemptible: true, ..BATCHING };

fn at(ms: u64) -> Instant {
    Instant::default() + Duration::from_millis(ms)
}

/// Makes the queue of an engine that takes 1 ms for each unit of cost.
fn queue(limits: Limits) -> Queue<u64> {
    let mut queue = Queue::new(limits);
    queue.record(10, Duration::from_millis(10));
    queue
}

fn add(queue: &mut Queue<u64>, id: u64, costs: &[u32], deadline_ms: Option<u64>, ms: u64) -> Result<(), Refusal> {
    queue.admit(Entry::new(id, costs.to_vec(), deadline_ms.map(at), at(ms)), at(ms))
}

fn run(queue: &mut Queue<u64>, ms: u64) -> (u64, Vec<(u64, Range<usize>)>) {
    let Step::Run(id, pieces) = queue.step(at(ms)) else { panic!("nothing runs") };
    (id, pieces.into_iter().map(|(request, inputs, _)| (request, inputs)).collect())
}

#[test]
fn earliest_deadline_runs_first_between_the_batches_of_a_large_request_and_the_slow_path_last() {
    let mut queue = queue(BATCHING);
    add(&mut queue, 1, &[1], None, 0).unwrap();
    add(&mut queue, 2, &[1; 7], Some(1_000), 0).unwrap();
    assert_eq!(run(&mut queue, 0), (1, vec![(2, 0..4)]));
    add(&mut queue, 3, &[1, 1], Some(20), 1).unwrap();
    assert_eq!(queue.step(at(1)), Step::Wait(None));
    queue.complete(1, at(4));
    assert_eq!(run(&mut queue, 4), (2, vec![(3, 0..2), (2, 4..6)]));
    queue.complete(2, at(8));
    assert_eq!(run(&mut queue, 8), (3, vec![(2, 6..7)]));
    queue.complete(3, at(9));
    assert_eq!(run(&mut queue, 9), (4, vec![(1, 0..1)]));
}

#[test]
fn request_is_refused_if_it_would_be_late_or_make_another_one_late() {
    let mut queue = queue(BATCHING);
    assert_eq!(add(&mut queue, 1, &[100], Some(50), 0), Err(Refusal::TooLate(Duration::from_millis(100))));
    add(&mut queue, 2, &[100], Some(130), 0).unwrap();
    assert!(matches!(add(&mut queue, 3, &[50], Some(150), 0), Err(Refusal::TooLate(_))));
    assert_eq!(add(&mut queue, 4, &[20], Some(30), 0), Err(Refusal::DelaysOthers));
    assert_eq!(add(&mut queue, 5, &[10], Some(30), 0), Ok(()));
    assert_eq!(queue.step(at(30)), Step::Expire(5));
    (0..REQUESTS_MAX).for_each(|_| add(&mut queue, 6, &[1], None, 30).unwrap());
    assert_eq!(add(&mut queue, 6, &[1], None, 30), Err(Refusal::Full));
}

#[test]
fn outdated_estimate_does_not_refuse_for_ever() {
    let mut queue = queue(BATCHING);
    assert!(add(&mut queue, 1, &[100], Some(50), 0).is_err());
    assert_eq!(add(&mut queue, 2, &[100], Some(5_050), 5_000), Ok(()));
    assert_eq!(run(&mut queue, 5_000), (1, vec![(2, 0..1)]));
}

#[test]
fn idle_server_refuses_by_its_own_time_only_after_many_slow_answers() {
    let mut queue = queue(SERVER);
    assert_eq!(add(&mut queue, 1, &[100], Some(50), 0), Ok(()));
    queue.retain(|_| false);
    (1..SERVER_SAMPLES_MIN).for_each(|_| queue.record(10, Duration::from_millis(10)));
    assert_eq!(add(&mut queue, 1, &[100], Some(50), 0), Err(Refusal::TooLate(Duration::from_millis(100))));
}

#[test]
fn batch_waits_for_more_unless_it_is_full_or_a_deadline_is_near() {
    let mut queue = queue(Limits { batch_wait: Duration::from_millis(20), ..BATCHING });
    add(&mut queue, 1, &[1], Some(1_000), 0).unwrap();
    assert_eq!(queue.step(at(0)), Step::Wait(Some(at(20))));
    add(&mut queue, 2, &[1; 3], Some(1_000), 5).unwrap();
    assert_eq!(run(&mut queue, 5).1, [(1, 0..1), (2, 0..3)]);
    queue.complete(1, at(9));
    add(&mut queue, 3, &[1], Some(25), 10).unwrap();
    assert_eq!(run(&mut queue, 10).1, [(3, 0..1)]);
}

#[test]
fn fast_path_interrupts_a_slow_request_of_a_server_three_times() {
    let mut queue = queue(SERVER);
    add(&mut queue, 1, &[1_000], None, 0).unwrap();
    for ms in [0, 10, 20] {
        let (slow, _) = run(&mut queue, ms);
        add(&mut queue, 2, &[5], Some(ms + 10), ms).unwrap();
        assert_eq!(queue.step(at(ms)), Step::Preempt(slow));
        let (fast, pieces) = run(&mut queue, ms);
        assert_eq!(pieces, [(2, 0..1)]);
        queue.complete(fast, at(ms + 5));
    }
    assert_eq!(run(&mut queue, 30).1, [(1, 0..1)]);
    assert!(add(&mut queue, 2, &[5], Some(40), 30).is_err());
}

#[test]
fn at_twice_the_capacity_admitted_requests_meet_their_deadlines_and_the_engine_stays_busy() {
    let mut queue = Queue::new(Limits { batch_size_max: 32, batch_cost: 5, ..BATCHING });
    queue.record(10, Duration::from_millis(15));
    let mut running = None::<(u64, u64, Vec<u64>)>;
    let mut answered = 0;
    for ms in 0..10_000 {
        if let Some((id, _, deadlines)) = running.take_if(|(_, end, _)| *end == ms) {
            assert!(deadlines.iter().all(|deadline| *deadline >= ms), "{deadlines:?} at {ms}");
            answered += deadlines.len();
            queue.complete(id, at(ms));
        }
        if ms % 5 == 0 {
            let deadline = ms + [150, 400][ms as usize % 2];
            drop(add(&mut queue, deadline, &[10], Some(deadline), ms));
        }
        match queue.step(at(ms)) {
            // The engine's speed varies by a tenth.
            Step::Run(id, pieces) => {
                running = Some((
                    id,
                    ms + 5 + pieces.len() as u64 * (9 + id % 3),
                    pieces.iter().map(|piece| piece.0).collect(),
                ))
            }
            step => assert_eq!(step, Step::Wait(None)),
        }
    }
    assert!(answered >= 850, "{answered}");
}
