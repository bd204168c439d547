//! The clocks and the entropy of a simulated thread depend only on its seed, for all ways to read them.

use std::hash::{BuildHasher, RandomState};
use std::time::{Instant, SystemTime};

use ring::rand::{SecureRandom, SystemRandom};
use tiebeam_sim::{interpose, run_simulated};

/// Gets random numbers in all ways in which the nodes' dependencies do. Values that depend on the whole process, as
/// tokio's seeds do, repeat only in another process: see `seeds`.
fn draws(seed: u64) -> Vec<u64> {
    run_simulated(seed, || {
        let ring = || {
            let mut bytes = [0; 8];
            // `getrandom` 0.2, which makes the system call by number.
            SystemRandom::new().fill(&mut bytes).unwrap();
            u64::from_le_bytes(bytes)
        };
        let rand = || {
            let mut bytes = [0; 8];
            // `getrandom` 0.4, which looks up the symbol at run time.
            getrandom::fill(&mut bytes).unwrap();
            u64::from_le_bytes(bytes)
        };
        // The keys of the standard library's hash maps. It uses the symbol if there is one.
        let std = || RandomState::new().hash_one(1_u8);
        vec![ring(), rand(), std(), tiebeam_world::random(), ring(), rand(), std()]
    })
}

#[test]
fn entropy_follows_from_the_seed() {
    let first = draws(7);
    let again = draws(7);
    let other = draws(8);
    assert_eq!(first, again);
    for (index, (one, two)) in first.iter().zip(&other).enumerate() {
        assert_ne!(one, two, "draw {index} does not depend on the seed");
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "tests what the banned methods return")]
fn clocks_stand_still_until_they_are_set() {
    let (before, after, wall) = run_simulated(1, || {
        let before = Instant::now();
        std::thread::yield_now();
        assert_eq!(before, Instant::now());
        interpose::set_clocks(10_000_000_000_000, 1_000_000_000);
        let after = Instant::now();
        assert_eq!(tokio::time::Instant::now().into_std(), after);
        (before, after, SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs())
    });
    // The simulation starts when its clocks show one hour.
    assert_eq!(after.duration_since(before).as_secs(), 10_000 - 3600);
    assert_eq!(wall, 1);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "tests what the banned methods return")]
fn other_threads_have_real_clocks_and_entropy() {
    let real = SystemTime::now();
    let beside =
        run_simulated(1, || std::thread::spawn(|| (SystemTime::now(), RandomState::new().hash_one(1_u8))).join());
    let (wall, hash) = beside.unwrap();
    assert!(wall.duration_since(real).unwrap().as_secs() < 3600);
    assert_ne!(hash, RandomState::new().hash_one(1_u8));
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).unwrap();
    assert_ne!(bytes, [0; 32]);
}
