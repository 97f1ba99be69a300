//! Reads lists and maps, whether an expression has computed them or they are JSON of the payload.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::budget::Budget;
use super::error::Evaluated;
use super::json::{self, Starts};
use super::value::{Owned, Value};

/// Size from which the index of a JSON container is kept. An index has four bytes for each member, so all of them together have at
/// most twice the size of the payload.
const INDEXED_BYTES_MIN: usize = 1_024;
/// Work to compare two values, beside their bytes.
const COMPARISON_WORK: usize = 4;

/// The elements of a list, or the entries of a map.
pub(super) enum Members<'a> {
    List(Rc<Owned<Vec<Value<'a>>>>),
    Map(Rc<Owned<Vec<(Value<'a>, Value<'a>)>>>),
    /// A container with its index. That of an object is in the order of the keys, and has only the last of equal ones.
    Json(&'a str, Rc<Vec<u32>>),
}

impl<'a> Members<'a> {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::List(list) => list.content.len(),
            Self::Map(map) => map.content.len(),
            Self::Json(_, starts) => starts.len(),
        }
    }

    /// An element of a list, or a key of a map.
    pub(super) fn item(&self, at: usize, budget: &mut Budget) -> Evaluated<Value<'a>> {
        match self {
            Self::List(list) => Ok(list.content[at].clone()),
            Self::Map(map) => Ok(map.content[at].0.clone()),
            Self::Json(text, starts) => json::read(&text[starts[at] as usize..], budget),
        }
    }

    /// The value behind that key.
    pub(super) fn value(&self, at: usize, budget: &mut Budget) -> Evaluated<Value<'a>> {
        match self {
            Self::List(_) => self.item(at, budget),
            Self::Map(map) => Ok(map.content[at].1.clone()),
            Self::Json(text, starts) => json::read(json::behind_key(&text[starts[at] as usize..]), budget),
        }
    }
}

/// The reader for one message.
pub(super) struct Collections {
    pub(super) budget: Budget,
    /// By the address of a large container. `None`: an object that was searched once.
    indexes: BTreeMap<usize, Option<Rc<Vec<u32>>>>,
}

impl Collections {
    pub(super) fn new(budget: Budget) -> Self {
        Self { budget, indexes: BTreeMap::new() }
    }

    /// `None`: it is neither a list nor a map.
    pub(super) fn members<'a>(&mut self, value: &Value<'a>) -> Evaluated<Option<Members<'a>>> {
        Ok(match value {
            Value::List(list) => Some(Members::List(Rc::clone(list))),
            Value::Map(map) => Some(Members::Map(Rc::clone(map))),
            Value::Array(text) | Value::Object(text) => Some(Members::Json(text, self.index(text)?)),
            _ => None,
        })
    }

    fn index(&mut self, container: &str) -> Evaluated<Rc<Vec<u32>>> {
        let address = container.as_ptr().addr();
        if let Some(Some(index)) = self.indexes.get(&address) {
            return Ok(Rc::clone(index));
        }
        let mut walk = Starts::of(container);
        // A packet has at most 256 MiB.
        let mut starts: Vec<u32> = walk.by_ref().map(|start| start as u32).collect();
        self.budget.spend(walk.position)?;
        if container.starts_with('{') {
            self.budget.spend(starts.len() * starts.len().max(1).ilog2() as usize * COMPARISON_WORK)?;
            let key = |start: u32| json::string(&container[start as usize..]);
            starts.sort_unstable_by(|one, other| key(*one).cmp(&key(*other)).then(other.cmp(one)));
            starts.dedup_by(|later, kept| key(*later) == key(*kept));
        }
        let index = Rc::new(starts);
        if walk.position >= INDEXED_BYTES_MIN {
            self.indexes.insert(address, Some(Rc::clone(&index)));
        }
        Ok(index)
    }

    /// The value for a key. `None`: the map lacks it.
    pub(super) fn get<'a>(&mut self, map: &Value<'a>, key: &Value<'a>) -> Evaluated<Option<Value<'a>>> {
        match (map, key) {
            (Value::Object(object), Value::Text(name)) => {
                let found = self.find_key(object, name)?;
                found
                    .map(|start| json::read(json::behind_key(&object[start..]), &mut self.budget))
                    .transpose()
            }
            (Value::Map(map), _) => self.find_entry(&map.content, key),
            _ => Ok(None),
        }
    }

    pub(super) fn find_entry<'a>(
        &mut self,
        entries: &[(Value<'a>, Value<'a>)],
        key: &Value<'a>,
    ) -> Evaluated<Option<Value<'a>>> {
        for (own, value) in entries {
            if self.are_equal(own, key)? {
                return Ok(Some(value.clone()));
            }
        }
        Ok(None)
    }

    /// The position of the last key with this name.
    fn find_key(&mut self, object: &str, name: &str) -> Evaluated<Option<usize>> {
        let address = object.as_ptr().addr();
        let key = |start: usize| json::string(&object[start..]);
        // One search costs less than sorting the keys.
        if self.indexes.contains_key(&address) {
            let index = self.index(object)?;
            self.budget.spend(name.len())?;
            let found = index.binary_search_by(|start| (*key(*start as usize)).cmp(name));
            return Ok(found.ok().map(|at| index[at] as usize));
        }
        let mut walk = Starts::of(object);
        let found = walk.by_ref().filter(|start| key(*start) == name).last();
        self.budget.spend(walk.position)?;
        if walk.position >= INDEXED_BYTES_MIN {
            self.indexes.insert(address, None);
        }
        Ok(found)
    }

    /// The operator `==`. Values of different types are not equal, except numbers.
    pub(super) fn are_equal<'a>(&mut self, left: &Value<'a>, right: &Value<'a>) -> Evaluated<bool> {
        self.budget.spend(COMPARISON_WORK)?;
        match (left, right) {
            (Value::Null, Value::Null) | (Value::Optional(None), Value::Optional(None)) => Ok(true),
            (Value::Bool(left), Value::Bool(right)) => Ok(left == right),
            (Value::Type(left), Value::Type(right)) => Ok(left == right),
            (Value::Number(left), Value::Number(right)) => {
                Ok(left.compare(*right).is_some_and(|order| order.is_eq()))
            }
            (Value::Text(left), Value::Text(right)) => {
                self.are_equal_bytes(left.as_bytes(), right.as_bytes())
            }
            (Value::Bytes(left), Value::Bytes(right)) => self.are_equal_bytes(left, right),
            (Value::Optional(Some(left)), Value::Optional(Some(right))) => self.are_equal(left, right),
            _ if left.type_name() == right.type_name() => self.have_equal_members(left, right),
            _ => Ok(false),
        }
    }

    fn are_equal_bytes(&mut self, left: &[u8], right: &[u8]) -> Evaluated<bool> {
        self.budget.spend(if left.len() == right.len() { left.len() } else { 0 })?;
        Ok(left == right)
    }

    fn have_equal_members<'a>(&mut self, left: &Value<'a>, right: &Value<'a>) -> Evaluated<bool> {
        let Some((own, other)) = self.members(left)?.zip(self.members(right)?) else { return Ok(false) };
        if own.len() != other.len() {
            return Ok(false);
        }
        for at in 0..own.len() {
            let item = own.item(at, &mut self.budget)?;
            let (expected, found) = if left.is_map() {
                (own.value(at, &mut self.budget)?, self.get(right, &item)?)
            } else {
                (item, Some(other.item(at, &mut self.budget)?))
            };
            if !found.map_or(Ok(false), |found| self.are_equal(&expected, &found))? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
