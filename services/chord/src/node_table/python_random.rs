//! Draws the same ids as Python's `random.randint(0, 2**m - 1)` after `random.seed(0)`.

use chord_protocol::{Id, IdSpace};
use rand_mt::Mt;

pub(super) struct PythonRandom {
    id_space: IdSpace,
    generator: Mt,
}

impl PythonRandom {
    pub(super) fn new(id_space: IdSpace) -> Self {
        Self { id_space, generator: Mt::new_with_key([0]) }
    }

    /// The next id, which may be taken.
    pub(super) fn next(&mut self) -> Id {
        loop {
            // `randint` draws one bit more than an id has, and repeats while the number is too
            // large.
            let drawn = self.bits(self.id_space.bits() + 1);
            if drawn <= u128::from(self.id_space.last().0) {
                return Id(drawn as u64);
            }
        }
    }

    /// Python's `getrandbits`: fills the least significant word first, and uses only the upper bits
    /// of the last word.
    fn bits(&mut self, count: u32) -> u128 {
        let mut drawn = 0;
        for shift in (0..count).step_by(32) {
            let word = self.generator.next_u32() >> 32_u32.saturating_sub(count - shift);
            drawn |= u128::from(word) << shift;
        }
        drawn
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Expected values from Python 3.11.
    #[test]
    fn ids_match_python() {
        let drawn = |bits, count| {
            let mut random = PythonRandom::new(IdSpace::new(bits));
            (0..count).map(|_| random.next().0).collect::<Vec<_>>()
        };
        assert_eq!(drawn(1, 4), [1, 1, 0, 1]);
        assert_eq!(drawn(5, 6), [24, 26, 2, 16, 31, 25]);
        assert_eq!(drawn(8, 6), [197, 215, 20, 132, 248, 207]);
        assert_eq!(drawn(31, 3), [1_654_615_998, 1_806_341_205, 173_879_092]);
        assert_eq!(drawn(32, 3), [3_626_764_237, 1_806_341_205, 2_195_908_194]);
        assert_eq!(drawn(33, 3), [7_921_731_533, 1_806_341_205, 6_490_875_490]);
        let sixty_three = [7_106_521_602_475_165_645, 746_805_015_404_516_437];
        assert_eq!(drawn(63, 2), sixty_three);
        let sixty_four = [7_758_176_404_715_800_194, 15_308_084_094_301_570_617];
        assert_eq!(drawn(64, 2), sixty_four);
    }
}
