//! Splits a test over many seeds into tests that run side by side.

/// One of the tests that share a list of cases.
#[derive(Clone, Copy)]
pub(crate) struct Part {
    /// Its number, from 0.
    pub(crate) index: usize,
    /// Number of all parts.
    pub(crate) count: usize,
}

impl Part {
    /// The cases that this part runs.
    pub(crate) fn of<T>(self, cases: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
        cases.into_iter().skip(self.index).step_by(self.count)
    }
}

/// Makes a module of a test function, with one test for each name in the list. One attribute may follow `#[test]`.
macro_rules! in_parts {
    ($names:tt #[test] fn $($function:tt)+) => {
        in_parts! { $names #[test] #[cfg(test)] fn $($function)+ }
    };
    ([$($name:ident)+] #[test] #[$attribute:meta] fn $test:ident($part:ident) $body:block) => {
        fn $test(name: &str) {
            let names = [$(stringify!($name)),+];
            let index = names.iter().position(|known| *known == name).expect("a part");
            let $part = $crate::parts::Part { index, count: names.len() };
            $body
        }

        mod $test {
            $(#[test]
            #[$attribute]
            fn $name() {
                super::$test(stringify!($name));
            })+
        }
    };
}
pub(crate) use in_parts;

#[test]
fn the_parts_together_run_each_case_once() {
    let mut cases: Vec<u32> = (0..3).flat_map(|index| Part { index, count: 3 }.of(0..10)).collect();
    cases.sort_unstable();
    assert_eq!(cases, Vec::from_iter(0..10));
}
