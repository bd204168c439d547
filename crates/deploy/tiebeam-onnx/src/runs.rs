//! Divides a batch into runs of texts with similar lengths, since each text is padded to the longest of its run.

/// The tokens of one run, with its padding. They bound the memory of the activations. A longer text runs alone.
const TOKENS_MAX: usize = 2_048;

/// The padding of one run. Computing this many tokens takes about as long as starting another run.
const PADDING_MAX: usize = 16;

/// Returns the indexes of the texts of each run. The longest text of a run is its last.
pub(crate) fn divide(lengths: &[usize]) -> Vec<Vec<usize>> {
    let mut order: Vec<_> = (0..lengths.len()).collect();
    order.sort_by_key(|index| lengths[*index]);

    let mut runs = Vec::<Vec<usize>>::new();
    let mut tokens = 0;
    for index in order {
        let length = lengths[index];
        match runs.last_mut() {
            Some(run) if (run.len() + 1) * length <= TOKENS_MAX && run.len() * length - tokens <= PADDING_MAX => {
                run.push(index);
                tokens += length;
            }
            _ => {
                runs.push(vec![index]);
                tokens = length;
            }
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_text_pads_no_short_ones_and_runs_are_bounded() {
        assert_eq!(divide(&[10, 500, 12, 8]), [vec![3, 0, 2], vec![1]]);
        assert_eq!(divide(&[512; 5]), [vec![0, 1, 2, 3], vec![4]]);
        assert_eq!(divide(&[8_000, 8_000]), [[0], [1]]);
    }
}
