//! Fills in the summary of an alert. The placeholders are those of Prometheus's annotations.

use super::expression::{Labels, ParseError, check_label, label};

/// The number of characters that a summary shows of a label's value.
const LABEL_CHARS_MAX: usize = 256;

/// A mistake in the template of a summary.
#[derive(Debug, thiserror::Error)]
pub(super) enum TemplateError {
    #[error("{{{{ is not closed by }}}}")]
    Unclosed,
    #[error(
        "{placeholder:?} is not supported; use $labels.NAME, or $value with an optional | humanize, | \
         humanizePercentage or | humanizeDuration"
    )]
    Unsupported { placeholder: String },
    #[error(transparent)]
    Label(#[from] ParseError),
}

/// Replaces the placeholders in `template`.
pub(super) fn render(template: &str, labels: &Labels, value: f64, node: &str) -> Result<String, TemplateError> {
    let mut parts = template.split("{{");
    let mut summary = parts.next().unwrap_or_default().to_owned();

    for part in parts {
        let (placeholder, text) = part.split_once("}}").ok_or(TemplateError::Unclosed)?;
        match placeholder.split('|').map(str::trim).collect::<Vec<_>>()[..] {
            ["$value"] | ["$value", "humanize"] => summary += &rounded(value),
            ["$value", "humanizePercentage"] => summary += &format!("{}%", rounded(value * 100.0)),
            ["$value", "humanizeDuration"] => summary += &duration(value),
            [name] if let Some(name) = name.strip_prefix("$labels.") => {
                summary.extend(label(labels, check_label(name)?, node).chars().take(LABEL_CHARS_MAX));
            }
            _ => return Err(TemplateError::Unsupported { placeholder: placeholder.trim().to_owned() }),
        }
        summary += text;
    }
    Ok(summary)
}

/// Rounds to four significant digits, but keeps all digits before the point.
fn rounded(value: f64) -> String {
    if value.abs() >= 1000.0 {
        return format!("{value:.0}");
    }
    format!("{value:.3e}").parse().unwrap_or(value).to_string()
}

fn duration(seconds: f64) -> String {
    let units = [(86_400.0, "d"), (3600.0, "h"), (60.0, "m"), (1.0, "s")];
    let (size, unit) = units.into_iter().find(|(size, _)| seconds.abs() >= *size).unwrap_or((0.001, "ms"));
    format!("{}{unit}", rounded(seconds / size))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_replaced_once() {
        let labels = Labels::from([("shop".to_owned(), "{{ $value }}".to_owned())]);
        let render = |template, value| render(template, &labels, value, "core-1").map_err(|error| error.to_string());
        assert_eq!(render("{{$labels.shop}} on {{ $labels.instance }}", 1.0).unwrap(), "{{ $value }} on core-1");
        assert_eq!(render("{{ $value }}, {{ $value | humanizePercentage }}", 1.0 / 3.0).unwrap(), "0.3333, 33.33%");
        assert_eq!(render("{{ $value }}", 1_234_567.0).unwrap(), "1234567");
        let durations = [0.991, 2.5, 5400.0].map(|value| render("{{ $value | humanizeDuration }}", value).unwrap());
        assert_eq!(durations, ["991ms", "2.5s", "1.5h"]);
        assert!(render("{{ .Value }}", 1.0).unwrap_err().starts_with("\".Value\" is not supported"));
        assert!(render("{{ $labels.__name__ }}", 1.0).unwrap_err().contains("__name__ is not supported"));
        assert_eq!(render("{{ $labels.a b }}", 1.0).unwrap_err(), "\"a b\" is not the name of a label");
        assert_eq!(render("{{ $value", 1.0).unwrap_err(), "{{ is not closed by }}");
    }
}
