use std::time::Duration;

use futures::FutureExt;
use tiebeam_pipeline::{Dispatcher, InputClosed, Overflow, Pipeline, Stage, Subscription, input, running, source};

use crate::support::{Apply, Seen, completed, system};

#[tokio::test]
async fn events_arrive_once_and_in_order_through_single_workers() {
    let seen = Seen::new();
    let mut pipeline = Pipeline::new("order");
    let numbers = pipeline.add(source::iter("numbers", 0..10_000));
    let doubled = Stage::processor("double", || Apply(|n| vec![n * 2])).subscribe(&numbers, Subscription::demand(7));
    let doubled = pipeline.add(doubled);
    pipeline.add(Stage::consumer("record", seen.consumer()).subscribe(&doubled, Subscription::default()));
    completed(&pipeline.start(&system()).await.unwrap()).await;
    assert_eq!(seen.take(), (0..10_000).map(|n| n * 2).collect::<Vec<_>>());
}

#[tokio::test]
async fn broadcast_gives_each_consumer_what_it_selects() {
    let all = Seen::new();
    let even = Seen::new();
    let mut pipeline = Pipeline::new("broadcast");
    let numbers = pipeline.add(source::iter("numbers", 0..1_000_u64).dispatcher(Dispatcher::broadcast()));
    pipeline.add(Stage::consumer("all", all.consumer()).subscribe(&numbers, Subscription::demand(3)));
    let is_even = Subscription::demand(50).selector(|n: &u64| n.is_multiple_of(2));
    pipeline.add(Stage::consumer("even", even.consumer()).subscribe(&numbers, is_even));
    completed(&pipeline.start(&system()).await.unwrap()).await;
    assert_eq!(all.take(), (0..1_000).collect::<Vec<_>>());
    assert_eq!(even.take(), (0..1_000).step_by(2).collect::<Vec<_>>());
}

#[tokio::test]
async fn partition_keeps_events_of_a_key_in_order_on_one_worker() {
    let seen = Seen::new();
    let mut pipeline = Pipeline::new("partition");
    let events = (0..5_000_u64).map(|n| (n % 17, n));
    let numbers = source::iter("numbers", events).dispatcher(Dispatcher::partition(|(key, _): &(u64, u64)| *key));
    let numbers = pipeline.add(numbers);
    pipeline.add(Stage::consumer("record", seen.consumer()).workers(4).subscribe(&numbers, Subscription::demand(10)));
    completed(&pipeline.start(&system()).await.unwrap()).await;
    let events = seen.take();
    assert_eq!(events.len(), 5_000);
    for key in 0..17 {
        let of_key: Vec<u64> = events.iter().filter(|(other, _)| *other == key).map(|(_, n)| *n).collect();
        assert!(of_key.is_sorted(), "events of key {key} changed their order");
    }
}

/// Fails if a producer runs ahead of what was asked for.
#[tokio::test]
async fn consumer_with_manual_demand_gets_what_it_asks_for() {
    let seen = Seen::new();
    let mut pipeline = Pipeline::new("manual");
    let numbers = pipeline.add(source::iter("numbers", 0..1_000_u64));
    pipeline.add(Stage::consumer("record", seen.consumer()).subscribe(&numbers, Subscription::manual()));
    let pipeline = pipeline.start(&system()).await.unwrap();
    for asked in [3, 5, 4] {
        let before = seen.len();
        assert!(pipeline.ask("record", asked));
        while seen.len() < before + asked {
            tokio::task::yield_now().await;
        }
        assert_eq!(pipeline.stages()[0].emitted, (before + asked) as u64);
    }
    assert!(!pipeline.ask("nobody", 1));
    pipeline.stop().await;
    assert!(pipeline.wait().await.is_err(), "988 events were not handled");
    assert_eq!(seen.take(), (0..12).collect::<Vec<_>>());
}

#[tokio::test]
async fn drained_pipeline_handles_all_that_it_has_accepted() {
    let seen = Seen::new();
    let (sender, stage) = input("orders", 100, Overflow::Block);
    let mut pipeline = Pipeline::new("drain");
    let orders = pipeline.add(stage);
    pipeline.add(Stage::consumer("record", seen.consumer()).subscribe(&orders, Subscription::demand(2)));
    let pipeline = pipeline.start(&system()).await.unwrap();
    for order in 0..500 {
        sender.send(order).await.unwrap();
    }
    pipeline.drain().await.unwrap();
    assert_eq!(seen.take(), (0..500).collect::<Vec<_>>());
    assert_eq!(sender.send(500).await, Err(InputClosed(500)));
}

#[tokio::test]
async fn pipeline_ends_when_its_input_is_dropped() {
    let seen = Seen::new();
    let (sender, stage) = input("orders", 4, Overflow::Block);
    let mut pipeline = Pipeline::new("input");
    let orders = pipeline.add(stage);
    pipeline.add(Stage::consumer("record", seen.consumer()).subscribe(&orders, Subscription::default()));
    let pipeline = pipeline.start(&system()).await.unwrap();
    sender.clone().send(1).await.unwrap();
    drop(sender);
    completed(&pipeline).await;
    assert_eq!(seen.take(), [1]);
}

#[tokio::test]
async fn full_input_drops_events_by_its_overflow_policy() {
    for (overflow, kept) in [(Overflow::DropOldest, [7, 8, 9]), (Overflow::DropNewest, [0, 1, 2])] {
        let seen = Seen::new();
        let (sender, stage) = input("samples", 3, overflow);
        let mut pipeline = Pipeline::new("overflow");
        let samples = pipeline.add(stage);
        pipeline.add(Stage::consumer("record", seen.consumer()).subscribe(&samples, Subscription::default()));
        for sample in 0..10 {
            sender.send(sample).await.unwrap();
        }
        assert_eq!(sender.dropped(), 7);
        drop(sender);
        completed(&pipeline.start(&system()).await.unwrap()).await;
        assert_eq!(seen.take(), kept);
    }
}

/// Fails if such a loop would occupy its thread, so that the pipeline never runs.
#[tokio::test]
async fn sender_to_an_input_that_drops_events_yields() {
    for overflow in [Overflow::DropOldest, Overflow::DropNewest] {
        let (sender, _stage) = input("samples", 3, overflow);
        let send_all = async {
            for sample in 0..2_000 {
                sender.send(sample).await.unwrap();
            }
        };
        assert_eq!(send_all.now_or_never(), None, "{overflow:?}");
    }
}

/// Fails if the events that a cancelled stage had waiting are lost, or handled twice.
#[tokio::test]
async fn stages_are_added_and_cancelled_while_the_pipeline_runs() {
    let first = Seen::new();
    let second = Seen::new();
    let mut pipeline = Pipeline::new("change");
    let numbers = pipeline.add(source::iter("numbers", 0..20_000_u64));
    pipeline.add(Stage::consumer("first", first.consumer()).subscribe(&numbers, Subscription::demand(10)));
    let pipeline = pipeline.start(&system()).await.unwrap();
    let second_stage = Stage::consumer("second", second.consumer()).subscribe(&numbers, Subscription::demand(10));
    pipeline.add(second_stage).await.unwrap();
    assert!(pipeline.cancel("first"));
    completed(&pipeline).await;
    let mut all = [first.take(), second.take()].concat();
    all.sort_unstable();
    assert_eq!(all, (0..20_000).collect::<Vec<_>>());
}

#[tokio::test]
async fn mistakes_in_stages_are_reported_by_start() {
    let consumer = |name: &str| Stage::consumer(name, Seen::<u64>::new().consumer());
    let start = async |build: &dyn Fn(&mut Pipeline)| {
        let mut pipeline = Pipeline::new("wrong");
        build(&mut pipeline);
        pipeline.start(&system()).await.unwrap_err().to_string()
    };
    let numbers = || source::iter("numbers", 0..10_u64);
    let found = [
        start(&|pipeline| {
            pipeline.add(numbers());
            pipeline.add(numbers());
        })
        .await,
        start(&|pipeline| drop(pipeline.add(numbers().workers(0)))).await,
        start(&|pipeline| drop(pipeline.add(consumer("last")))).await,
        start(&|pipeline| {
            let numbers = pipeline.add(numbers().dispatcher(Dispatcher::partition(|n| *n)));
            pipeline.add(consumer("one").subscribe(&numbers, Subscription::default()));
            pipeline.add(consumer("two").subscribe(&numbers, Subscription::default()));
        })
        .await,
        start(&|pipeline| {
            let numbers = pipeline.add(numbers());
            pipeline.add(consumer("one").subscribe(&numbers, Subscription::default().selector(|n| *n > 3)));
        })
        .await,
    ];
    assert_eq!(
        found,
        [
            "pipeline \"wrong\" has two stages named \"numbers\"",
            "stage \"numbers\" has 0 workers, expected 1 to 256",
            "stage \"last\" subscribes to no other stage",
            "stage \"two\" can't subscribe to \"numbers\": its partitions belong to the workers of another stage",
            "stage \"one\" selects events of \"numbers\", which only a stage with the broadcast dispatcher allows",
        ]
    );
}

#[tokio::test]
async fn running_pipelines_are_listed_with_their_stages() {
    let system = system();
    let (sender, stage) = input::<u64>("orders", 10, Overflow::Block);
    let mut pipeline = Pipeline::new("listed");
    let orders = pipeline.add(stage);
    pipeline
        .add(Stage::consumer("ship", Seen::new().consumer()).workers(2).subscribe(&orders, Subscription::demand(5)));
    let handle = pipeline.start(&system).await.unwrap();
    sender.send(7).await.unwrap();
    let listed = async || running(&system).into_iter().find(|pipeline| pipeline.name == "listed");
    let handled = async {
        while listed().await.is_some_and(|pipeline| pipeline.stages[1].handled == 0) {
            tokio::task::yield_now().await;
        }
    };
    tiebeam_world::timeout(Duration::from_secs(10), handled).await.unwrap();
    let stages = listed().await.unwrap().stages;
    assert_eq!((stages[0].name.as_str(), stages[0].emitted, stages[0].demand), ("orders", 1, 9));
    assert_eq!((stages[1].workers, stages[1].upstream.as_slice()), (2, &["orders".to_owned()][..]));
    let mut scrape = tiebeam_metrics::Scrape::default();
    tiebeam_pipeline::measure(&system, &mut scrape);
    let text = scrape.into_text();
    assert!(text.contains("tiebeam_pipeline_handled_total{pipeline=\"listed\",stage=\"ship\"} 1"), "{text}");
    handle.stop().await;
    assert_eq!(listed().await, None);
}

/// Fails if a limited producer emits at once what others ask for.
#[tokio::test(start_paused = true)]
async fn producer_keeps_to_its_rate() {
    let mut pipeline = Pipeline::new("rate");
    let numbers = pipeline.add(source::iter("numbers", 0..1_000_u64).rate(500, Duration::from_secs(1)));
    pipeline.add(Stage::consumer("record", Seen::new().consumer()).subscribe(&numbers, Subscription::demand(10)));
    let begun = tiebeam_world::now();
    completed(&pipeline.start(&system()).await.unwrap()).await;
    let took = tiebeam_world::now().since(begun);
    assert!((1_900..2_100).contains(&took.as_millis()), "{took:?}");
}
