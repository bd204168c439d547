use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Counter {
    count: u64,
}

#[tiebeam::actor]
impl Counter {
    fn init(count: u64) -> Self {
        Self { count }
    }

    #[call(tag = 1)]
    fn add(&mut self, amount: u64) -> u64 {
        self.count += amount;
        self.count
    }

    #[call(tag = 2)]
    fn show(&self) -> String {
        format!("the count is {}", self.count)
    }
}

tiebeam::export!(Counter);
