//! Protocols: call an actor without knowing its type.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::sync::Arc;
use std::time::Duration;

use tiebeam::actors::{AddrOf, BoxCall, BoxCast};
use tiebeam::{CallError, System};

/// Reports and answers questions about the weather. Any actor can implement this protocol.
#[tiebeam::protocol]
trait Weather {
    /// Returns the temperature in degrees.
    #[call]
    fn temperature(&self, city: String) -> i32;

    /// Records a measurement.
    #[cast]
    fn report(&self, city: String, temperature: i32);
}

/// Uses the weather protocol and doesn't know which actor implements it.
struct Wardrobe {
    weather: AddrOf<dyn Weather>,
}

#[tiebeam::actor]
impl Wardrobe {
    fn init(weather: AddrOf<dyn Weather>) -> Self {
        Self { weather }
    }

    #[call]
    async fn needs_coat(&self, city: String) -> Result<bool, CallError> {
        // Calls through a protocol have the same errors and the same timeouts as other calls.
        Ok(self.weather.temperature(city).timeout(Duration::from_secs(1)).await? < 15)
    }
}

/// Implements the protocol. It also has messages of its own, and could implement more protocols.
#[derive(Default)]
struct Station {
    reports: Vec<(String, i32)>,
}

#[tiebeam::actor]
impl Station {
    fn init() -> Self {
        Self::default()
    }

    #[call]
    fn reports(&self) -> usize {
        self.reports.len()
    }
}

#[tiebeam::protocol]
impl Weather for Station {
    /// Returns the latest report for the city, or 20 degrees if there is none.
    #[call]
    fn temperature(&self, city: String) -> i32 {
        let latest = self.reports.iter().rfind(|(reported_city, _)| *reported_city == city);
        match latest {
            Some((_, temperature)) => *temperature,
            None => 20,
        }
    }

    #[cast]
    fn report(&mut self, city: String, temperature: i32) {
        self.reports.push((city, temperature));
    }
}

/// A test double: it implements the protocol without being an actor.
struct FixedWeather(i32);

impl Weather for FixedWeather {
    fn temperature(&self, _city: String) -> BoxCall<i32> {
        BoxCall::ready(Ok(self.0))
    }

    fn report(&self, city: String, temperature: i32) -> BoxCast<'_> {
        println!("the test double ignores {temperature} degrees in {city}");
        Box::pin(std::future::ready(()))
    }
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();

    // The address of an actor that implements the protocol converts into an address of the protocol.
    let station = system.spawn::<Station>(()).await?;
    let weather = AddrOf::<dyn Weather>::from(station.clone());
    let wardrobe = system.spawn::<Wardrobe>(weather.clone()).await?;
    println!("a coat in Stockholm: {}", wardrobe.needs_coat("Stockholm".into()).await??);

    weather.report("Stockholm".into(), -3).await;
    println!("reports: {}", station.reports().await?);
    println!("a coat in Stockholm now: {}", wardrobe.needs_coat("Stockholm".into()).await??);

    // A test double can take the place of the actor.
    let fixed = AddrOf::<dyn Weather>::new(Arc::new(FixedWeather(30)));
    fixed.report("Nuuk".into(), -20).await;
    let wardrobe = system.spawn::<Wardrobe>(fixed).await?;
    println!("a coat in Nuuk, according to the test double: {}", wardrobe.needs_coat("Nuuk".into()).await??);

    // If an actor is behind the protocol, its pid is available for links and monitors.
    println!("station is {:?}, the same: {}", weather.pid(), weather.pid() == Some(station.pid()));
    Ok(())
}
