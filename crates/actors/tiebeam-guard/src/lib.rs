//! Protects calls to services that fail, are slow, or are overloaded: circuit breakers, rate limits, bulkheads and
//! retries.
//!
//! Create a [`Guard`] once, with the mechanisms that you need, and pass each call through it. [`Breaker`],
//! [`RateLimiter`] and [`Bulkhead`] can also be used alone.
//!
//! ```
//! # mod tiebeam { pub use tiebeam_guard as guard; }
//! use std::time::Duration;
//! use tiebeam::guard::{BreakerConfig, BulkheadConfig, Guard, GuardError, Retry};
//!
//! # async fn charge(card: u64) -> Result<u64, String> { Ok(card) }
//! # #[tokio::main]
//! # async fn main() -> Result<(), GuardError<String>> {
//! let payments = Guard::new("payments")
//!     .timeout(Duration::from_secs(2))
//!     .bulkhead(BulkheadConfig { running_max: 20, ..BulkheadConfig::default() })
//!     .breaker(BreakerConfig::default())
//!     .retry(Retry::default());
//! let receipt = payments.call(|| charge(7)).await?;
//! # assert_eq!(receipt, 7);
//! # Ok(())
//! # }
//! ```
//!
//! Clones of a guard share their state. Every error except [`GuardError::Timeout`] and [`GuardError::Call`] means that
//! the call was not started. Callers wait in order, and dropping a future gives up its place. The algorithms are in
//! `tiebeam-resilience`; this crate adds the waiting.
//!
//! Calls to services between nodes have their own breakers and retries, which distinguish the instances: see `services`
//! in `tiebeam-cluster`.

mod breaker;
mod bulkhead;
mod deprecated;
mod guard;
mod rate_limiter;

pub use breaker::Breaker;
pub use bulkhead::{Bulkhead, BulkheadConfig, BulkheadFull, BulkheadPermit};
#[allow(deprecated, reason = "programs may still use these names")]
pub use deprecated::{Crowded, Place, Rate, Refused, Short};
pub use guard::{Guard, GuardError, Retry};
pub use rate_limiter::RateLimiter;
pub use tiebeam_resilience::{
    Backoff, BreakerConfig, BreakerOpen, BreakerState, InsufficientTokens, Outcome, RetryBudgetConfig,
    TokenBucketConfig,
};
