//! A map from every id on the circle to a value. Consecutive ids with the same value are stored as
//! one range.

use std::collections::BTreeMap;

use chord_protocol::{Id, IdSpace, Interval};

#[derive(Debug)]
pub(super) struct RangeMap<T> {
    id_space: IdSpace,
    /// The values by the first id of their range. One range begins at 0.
    values: BTreeMap<Id, T>,
    /// Set by every update that makes a difference.
    pub(super) has_changed: bool,
}

impl<T: Clone + Default + PartialEq> RangeMap<T> {
    pub(super) fn new(id_space: IdSpace) -> Self {
        Self { id_space, values: BTreeMap::from([(Id(0), T::default())]), has_changed: false }
    }

    /// The inverse of [`Self::to_starts`].
    pub(super) fn from_starts(id_space: IdSpace, starts: Vec<(Id, T)>) -> Self {
        let mut map = Self::new(id_space);
        map.values.extend(starts);
        map
    }

    /// The first id and the value of each range.
    pub(super) fn to_starts(&self) -> Vec<(Id, T)> {
        self.values.iter().map(|(id, value)| (*id, value.clone())).collect()
    }

    pub(super) fn get(&self, id: Id) -> &T {
        self.values.range(..=id).next_back().expect("one range begins at 0").1
    }

    /// The parts of an interval, each with its value.
    pub(super) fn parts(&self, interval: Interval) -> Vec<(Interval, &T)> {
        let mut parts = Vec::new();
        for (first, last) in interval.ranges(self.id_space) {
            let mut after = self.id_space.before(first);
            let mut value = self.get(first);
            for (begin, next) in self.values.range(first..=last).filter(|(id, _)| first < **id) {
                let to = self.id_space.before(*begin);
                parts.push((Interval::new(after, to), value));
                after = to;
                value = next;
            }
            parts.push((Interval::new(after, last), value));
        }
        parts
    }

    /// The parts of the whole circle.
    pub(super) fn all(&self) -> Vec<(Interval, &T)> {
        self.parts(Interval::new(self.id_space.last(), self.id_space.last()))
    }

    /// Changes the values of an interval.
    pub(super) fn update(&mut self, interval: Interval, mut change: impl FnMut(&mut T)) {
        for (first, last) in interval.ranges(self.id_space) {
            for begin in [first, self.id_space.after(last, 1)] {
                if !self.values.contains_key(&begin) {
                    self.values.insert(begin, self.get(begin).clone());
                }
            }
            for (_, value) in self.values.range_mut(first..=last) {
                let before = value.clone();
                change(value);
                self.has_changed |= *value != before;
            }
        }
        let pairs = self.values.values().zip(self.values.iter().skip(1));
        let repeated = pairs.filter(|(before, (_, value))| before == value);
        for begin in repeated.map(|(_, (begin, _))| *begin).collect::<Vec<_>>() {
            self.values.remove(&begin);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn updates_match_an_array() {
        let id_space = IdSpace::new(3);
        let mut map = RangeMap::<u64>::new(id_space);
        let mut array = [0; 8];
        for step in 0..64 {
            let interval = Interval::new(Id(step * 5 % 8), Id(step / 8));
            map.update(interval, |value| *value = (*value + step) % 3);
            for id in (0..8).filter(|id| interval.contains(Id(*id), id_space)) {
                array[id as usize] = (array[id as usize] + step) % 3;
            }
            for id in (0..8).map(Id) {
                let parts = map.all().into_iter().filter(|(part, _)| part.contains(id, id_space));
                let values: Vec<_> = parts.map(|(_, value)| *value).collect();
                assert_eq!(values, [array[id.0 as usize]], "{id} after step {step}");
            }
            assert_eq!(
                map.all().len(),
                1 + array.windows(2).filter(|pair| pair[0] != pair[1]).count()
            );
        }
    }
}
