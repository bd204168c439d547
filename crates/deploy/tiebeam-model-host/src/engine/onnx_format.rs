//! The requests and answers of embeddings, as OpenAI has them, and of classifiers, as vLLM has them.

use base64::Engine as _;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tiebeam_models::ModelError;
use tiebeam_models::ModelErrorKind::Invalid;
use tiebeam_models::request::{Endpoint, Request};

/// The number of texts in a request, as at OpenAI.
const INPUTS_MAX: usize = 2_048;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body {
    input: Value,
    encoding_format: Option<Encoding>,
    dimensions: Option<usize>,
    /// The caller's node has read these. OpenAI's `user` only labels a request.
    #[serde(rename = "model")]
    _model: Option<IgnoredAny>,
    #[serde(rename = "stream")]
    _stream: Option<IgnoredAny>,
    #[serde(rename = "user")]
    _user: Option<IgnoredAny>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Encoding {
    Float,
    Base64,
}

/// How an answer is written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Format {
    encoding: Encoding,
    dimensions: usize,
}

#[derive(Serialize)]
struct List<'a> {
    object: &'static str,
    model: &'a str,
    data: Vec<Item<'a>>,
    usage: Usage,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Item<'a> {
    Floats { object: &'static str, index: usize, embedding: Vec<f32> },
    Base64 { object: &'static str, index: usize, embedding: String },
    Class { index: usize, label: &'a str, probs: Vec<f32>, num_classes: usize },
}

#[derive(Serialize)]
struct Usage {
    prompt_tokens: usize,
    total_tokens: usize,
}

/// Returns the texts of a request to a model whose vectors have `width` elements.
pub(super) fn read(request: &Request, width: usize) -> Result<(Vec<String>, Format), ModelError> {
    let body = serde_json::from_slice(&request.body);
    let body: Body = body.map_err(|error| Invalid.because(format!("the request is not valid: {error}")))?;
    if request.endpoint == Endpoint::Classify && (body.encoding_format.is_some() || body.dimensions.is_some()) {
        return Err(Invalid.because("encoding_format and dimensions only apply to embeddings"));
    }
    if request.is_stream {
        return Err(Invalid.because("only a chat can be streamed"));
    }

    let dimensions = body.dimensions.unwrap_or(width);
    if !(1..=width).contains(&dimensions) {
        return Err(Invalid.because(format!("dimensions is {dimensions}, expected 1 to {width}")));
    }

    let inputs = if let Value::Array(inputs) = body.input { inputs } else { vec![body.input] };
    if !(1..=INPUTS_MAX).contains(&inputs.len()) {
        return Err(Invalid.because(format!("input has {} texts, expected 1 to {INPUTS_MAX}", inputs.len())));
    }

    let text = |(index, input)| match input {
        Value::String(text) => Ok(text),
        _ => Err(Invalid.because(format!(
            "input {index} is not a text; hint: send no tokens, since the model has its own (in LangChain, set \
             check_embedding_ctx_length=False)"
        ))),
    };
    let texts = inputs.into_iter().enumerate().map(text).collect::<Result<_, _>>()?;
    Ok((texts, Format { encoding: body.encoding_format.unwrap_or(Encoding::Float), dimensions }))
}

/// Writes the answer. A classifier has a label for each element of its vectors, and other models have none.
pub(super) fn write(model: &str, labels: &[String], format: Format, vectors: Vec<Vec<f32>>, tokens: usize) -> Vec<u8> {
    let item = |(index, mut vector): (usize, Vec<f32>)| {
        if let Some((label, _)) = labels.iter().zip(&vector).max_by(|(_, a), (_, b)| a.total_cmp(b)) {
            return Item::Class { index, label, num_classes: vector.len(), probs: vector };
        }

        if format.dimensions < vector.len() {
            vector.truncate(format.dimensions);
            tiebeam_onnx::normalize(&mut vector);
        }
        match format.encoding {
            Encoding::Float => Item::Floats { object: "embedding", index, embedding: vector },
            Encoding::Base64 => {
                let bytes: Vec<_> = vector.iter().flat_map(|element| element.to_le_bytes()).collect();
                Item::Base64 { object: "embedding", index, embedding: base64::prelude::BASE64_STANDARD.encode(bytes) }
            }
        }
    };

    let data = vectors.into_iter().enumerate().map(item).collect();
    let usage = Usage { prompt_tokens: tokens, total_tokens: tokens };
    serde_json::to_vec(&List { object: "list", model, data, usage }).expect("it has no maps")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn answer(body: &Value, labels: &[String]) -> Result<Value, String> {
        let request = Request { endpoint: Endpoint::Embeddings, is_stream: false, body: body.to_string().into() };
        let (texts, format) = read(&request, 2).map_err(|error| error.to_string())?;
        let answer = write("m", labels, format, vec![vec![0.6, 0.8]; texts.len()], 3);
        Ok(serde_json::from_slice::<Value>(&answer).unwrap()["data"][texts.len() - 1].take())
    }

    #[test]
    fn each_parameter_takes_effect_or_is_refused() {
        let item = |index: usize, embedding: Value| {
            Ok(json!({ "object": "embedding", "index": index, "embedding": embedding }))
        };
        assert_eq!(
            answer(&json!({ "input": vec!["a"; INPUTS_MAX], "stream": false }), &[]),
            item(INPUTS_MAX - 1, json!([0.6, 0.8]))
        );
        assert_eq!(
            answer(&json!({ "input": "a", "dimensions": 1, "encoding_format": "base64" }), &[]),
            item(0, json!("AACAPw=="))
        );
        let class = json!({ "index": 0, "label": "yes", "probs": [0.6, 0.8], "num_classes": 2 });
        assert_eq!(answer(&json!({ "input": "a" }), &["no".into(), "yes".into()]), Ok(class));
        for (body, reason) in [
            (json!({ "input": [] }), "has 0 texts"),
            (json!({ "input": vec!["a"; INPUTS_MAX + 1] }), "has 2049 texts"),
            (json!({ "input": [[1, 2]] }), "input 0 is not a text"),
            (json!({ "input": "a", "dimensions": 3 }), "expected 1 to 2"),
            (json!({ "input": "a", "truncate": true }), "unknown field `truncate`"),
        ] {
            assert!(answer(&body, &[]).unwrap_err().contains(reason), "{reason}");
        }
    }
}
