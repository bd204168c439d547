//! Guards: protect calls to a service that fails, is slow or is overloaded.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::time::Duration;

use tiebeam::guard::{BreakerConfig, BulkheadConfig, Guard, GuardError, Retry};
use tiebeam::{Addr, Error, System};

/// The bank of a shop. It is closed at first.
struct Bank {
    is_open: bool,
    charges: u32,
}

#[tiebeam::actor]
impl Bank {
    fn init() -> Self {
        Self { is_open: false, charges: 0 }
    }

    #[call]
    fn charge(&mut self, cents: u32) -> Result<u32, String> {
        self.charges += 1;
        if self.is_open { Ok(cents) } else { Err("closed".to_owned()) }
    }

    /// Opens the bank, and returns how many charges have reached it.
    #[call]
    fn open(&mut self) -> u32 {
        self.is_open = true;
        self.charges
    }
}

/// Charges the customer. Both a failed call and an error of the bank count as failures.
async fn charge(bank: &Addr<Bank>, cents: u32) -> Result<u32, String> {
    bank.charge(cents).await.map_err(|error| error.to_string())?
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();
    let bank = system.spawn::<Bank>(()).await?;

    // Create a guard once and keep it. Clones share its state. Each protection is optional.
    let pause = Duration::from_millis(50);
    let payments = Guard::new("payments")
        .timeout(Duration::from_secs(2))
        .bulkhead(BulkheadConfig { running_max: 20, ..BulkheadConfig::default() })
        .breaker(BreakerConfig { failures_in_row: 4, open: pause, ..BreakerConfig::default() });

    // The bank is closed. The first four customers get the error of the bank. After that the breaker is open and fails
    // calls at once.
    for customer in 1..=10 {
        match payments.call(|| charge(&bank, 100)).await {
            Err(GuardError::Call(error)) => println!("customer {customer}: the bank says {error}"),
            Err(error) => println!("customer {customer}: {error}"),
            Ok(_) => return Err(Error::new("nobody can pay at a closed bank")),
        }
    }

    // The guarded future can be a call to an actor.
    let charges = Guard::new("keys").call(|| bank.open()).await?;
    println!("the bank received {charges} charges");
    assert_eq!(charges, 4);

    // After the pause the breaker lets single calls through as probes. When these succeed, it closes.
    while matches!(payments.call(|| charge(&bank, 250)).await, Err(GuardError::Open(_))) {
        tokio::task::yield_now().await;
    }
    for _ in 0..5 {
        assert_eq!(payments.call(|| charge(&bank, 250)).await?, 250);
    }
    println!("the bank is open again");

    // Idempotent calls can be retried. A budget limits the number of retries, so that they can't overload the service.
    let reports = Guard::new("reports").retry(Retry::default());
    let mut attempts = 0;
    let report = reports.call(|| {
        attempts += 1;
        let result = if attempts == 1 { Err("not yet") } else { Ok("report is ready") };
        std::future::ready(result)
    });
    println!("second try: {}", report.await?);
    Ok(())
}
