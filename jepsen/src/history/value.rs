//! Arguments and results of operations: the data that EDN and JSON have in common.

/// An argument or a result.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Value {
    Nil,
    Bool(bool),
    Int(i64),
    Text(String),
    List(Vec<Value>),
    /// Fields by name, in order.
    Map(Vec<(String, Value)>),
}

impl Value {
    pub(crate) fn as_int(&self) -> Option<i64> {
        match self {
            Self::Int(number) => Some(*number),
            _ => None,
        }
    }

    pub(crate) fn as_list(&self) -> Option<&[Self]> {
        match self {
            Self::List(list) => Some(list),
            _ => None,
        }
    }

    /// The numbers of a list that has nothing else.
    pub(crate) fn as_ints(&self) -> Option<Vec<i64>> {
        self.as_list()?.iter().map(Self::as_int).collect()
    }

    /// The pairs of a list of the form `[[NUMBER NUMBER] ...]`.
    pub(crate) fn as_int_pairs(&self) -> Option<Vec<(i64, i64)>> {
        let pair = |pair: &Self| pair.as_pair().and_then(|(key, it)| Some((key, it.as_int()?)));
        self.as_list()?.iter().map(pair).collect()
    }

    /// The texts of a list that has nothing else.
    pub(crate) fn as_texts(&self) -> Option<Vec<String>> {
        let text = |value: &Self| match value {
            Self::Text(text) => Some(text.clone()),
            _ => None,
        };
        self.as_list()?.iter().map(text).collect()
    }

    /// A key and its value in the form of `jepsen.independent`: `[key value]`.
    pub(crate) fn as_pair(&self) -> Option<(i64, &Self)> {
        let [key, value] = self.as_list()? else { return None };
        Some((key.as_int()?, value))
    }

    pub(crate) fn field(&self, name: &str) -> Option<&Self> {
        match self {
            Self::Map(fields) => {
                fields.iter().find(|(field, _)| field == name).map(|(_, value)| value)
            }
            _ => None,
        }
    }

    pub(crate) fn pair(key: i64, value: Self) -> Self {
        Self::List(vec![Self::Int(key), value])
    }

    pub(crate) fn ints(numbers: impl IntoIterator<Item = i64>) -> Self {
        Self::List(numbers.into_iter().map(Self::Int).collect())
    }

    pub(crate) fn texts(texts: &[String]) -> Self {
        Self::List(texts.iter().cloned().map(Self::Text).collect())
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::Int(number)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Nil, Into::into)
    }
}
