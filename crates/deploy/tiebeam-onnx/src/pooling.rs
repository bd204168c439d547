//! Arithmetic on the outputs of a model.

use serde::{Deserialize, Serialize};

/// The way from the vectors of tokens to that of their text, as sentence-transformers defines it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum PoolingMode {
    /// The mean of all tokens.
    Mean,
    /// The vector of the first token, which BERT and its relatives train for the whole text.
    Cls,
    /// The vector of the last token, the only one that has seen the whole text in a decoder.
    LastToken,
    /// The highest value of each element.
    Max,
    /// A mean in which token number `n` counts `n` times.
    WeightedMean,
    /// The sum, divided by the square root of the number of tokens.
    MeanSqrtLength,
}

impl PoolingMode {
    /// Pools one or more vectors with `width` elements each.
    pub(crate) fn pool(self, vectors: &[f32], width: usize) -> Vec<f32> {
        let count = (vectors.len() / width) as f32;
        let highest = |index: usize| vectors[index..].iter().step_by(width).copied().fold(f32::MIN, f32::max);
        match self {
            Self::Mean => sum(vectors, width, |_| count),
            Self::Cls => vectors[..width].to_vec(),
            Self::LastToken => vectors[vectors.len() - width..].to_vec(),
            Self::Max => (0..width).map(highest).collect(),
            Self::WeightedMean => sum(vectors, width, |number| count * (count + 1.0) / 2.0 / number),
            Self::MeanSqrtLength => sum(vectors, width, |_| count.sqrt()),
        }
    }
}

/// Adds the vectors, each divided by the `divisor` of its number, which begins at 1.
fn sum(vectors: &[f32], width: usize, divisor: impl Fn(f32) -> f32) -> Vec<f32> {
    let mut sums = vec![0.0; width];
    for (index, vector) in vectors.chunks_exact(width).enumerate() {
        let divisor = divisor((index + 1) as f32);
        sums.iter_mut().zip(vector).for_each(|(sum, element)| *sum += element / divisor);
    }
    sums
}

/// Scales a vector to the length 1, unless it is zero.
pub fn normalize(vector: &mut [f32]) {
    let length = vector.iter().map(|element| element * element).sum::<f32>().sqrt().max(1e-12);
    vector.iter_mut().for_each(|element| *element /= length);
}

/// Turns the scores of classes that exclude each other into their probabilities.
pub(crate) fn softmax(scores: &mut [f32]) {
    let highest = scores.iter().copied().fold(f32::MIN, f32::max);
    scores.iter_mut().for_each(|score| *score = (*score - highest).exp());
    let sum: f32 = scores.iter().sum();
    scores.iter_mut().for_each(|score| *score /= sum);
}

/// Turns the scores of independent classes into their probabilities.
pub(crate) fn sigmoid(scores: &mut [f32]) {
    scores.iter_mut().for_each(|score| *score = 1.0 / (1.0 + (-*score).exp()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mode_follows_its_definition() {
        let vectors = [10.0, -20.0, 30.0, -5.0, 0.0, 0.0, 20.0, -15.0];
        assert_eq!(PoolingMode::Cls.pool(&vectors, 2), [10.0, -20.0]);
        assert_eq!(PoolingMode::LastToken.pool(&vectors, 2), [20.0, -15.0]);
        assert_eq!(PoolingMode::Max.pool(&vectors[..4], 2), [30.0, -5.0]);
        assert_eq!(PoolingMode::WeightedMean.pool(&vectors, 2), [15.0, -9.0]);
        assert_eq!(PoolingMode::MeanSqrtLength.pool(&vectors, 2), [30.0, -20.0]);
    }

    #[test]
    fn results_are_exact_and_finite_at_the_extremes() {
        let apply = |function: fn(&mut [f32]), mut vector: [f32; 2]| {
            function(&mut vector);
            vector
        };
        assert_eq!(PoolingMode::Mean.pool(&[1.0, 2.0, 5.0, 6.0], 2), [3.0, 4.0]);
        assert_eq!([apply(normalize, [3.0, 4.0]), apply(normalize, [0.0, 0.0])], [[0.6, 0.8], [0.0, 0.0]]);
        assert_eq!(apply(softmax, [1_000.0, 1_000.0]), [0.5, 0.5]);
        assert_eq!(apply(sigmoid, [0.0, -1_000.0]), [0.5, 0.0]);
    }
}
