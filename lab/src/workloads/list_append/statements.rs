//! What a transaction over lists is in SQL.

use super::{Element, Key, LISTS, ListAppend, Step};
use crate::client::{Client, ClientError, Environment, Reply};
use crate::workloads::recorder::below;

impl ListAppend {
    /// Creates the procedure of [`call`]. Now and then it draws a number, on which replicas have to agree.
    pub(super) fn procedure(&self) -> String {
        let tables = self.tables;
        let of_table = |table| {
            format!(
                "IF keys[step] / {LISTS} % {tables} = {table} THEN
                   IF elements[step] IS NULL THEN
                     SELECT v INTO list FROM lists{table} WHERE k = keys[step];
                     seen := concat(seen, list, ';');
                   ELSE
                     UPDATE lists{table} SET v = concat(v, ' ', elements[step]) WHERE k = keys[step];
                     IF NOT FOUND THEN
                       INSERT INTO lists{table} VALUES (keys[step], concat(elements[step]));
                     ELSIF elements[step] % 8 = 0 THEN
                       UPDATE lists{table} SET drawn = (random() * 1000)::int WHERE k = keys[step];
                     END IF;
                   END IF;
                 END IF;\n"
            )
        };
        let steps: String = (0..tables).map(of_table).collect();
        format!(
            "CREATE OR REPLACE PROCEDURE lists_do(keys int[], elements int[], INOUT seen text)
             LANGUAGE plpgsql AS $$
             DECLARE
               list text;
             BEGIN
               FOR step IN 1..array_length(keys, 1) LOOP
                 {steps}
               END LOOP;
             END $$"
        )
    }

    /// The steps of a transaction block. With `locks`, some reads ask for them.
    pub(super) async fn carry_out(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
        locks: bool,
        steps: &mut [Step],
    ) -> Result<(), ClientError> {
        for step in steps {
            match step {
                Step::Append(key, element) => {
                    if self.update(client, &[*key], *element).await? == 0 {
                        let table = self.table(*key);
                        let insert = format!("INSERT INTO {table} VALUES ({key}, '{element}')");
                        client.execute(&insert).await?;
                    }
                }
                Step::Read(key, list) => {
                    let lock = match below(environment, 6) {
                        0 if locks => " FOR UPDATE",
                        1 if locks => " FOR SHARE",
                        _ => "",
                    };
                    let table = self.table(*key);
                    let sql = format!("SELECT k, v FROM {table} WHERE k = {key}{lock}");
                    *list = Some(find(&client.execute(&sql).await?, *key)?);
                }
            }
        }
        Ok(())
    }

    /// Appends to those lists of a table that are there; how many.
    async fn update(
        &self,
        client: &mut dyn Client,
        keys: &[Key],
        element: Element,
    ) -> Result<usize, ClientError> {
        let table = self.table(keys[0]);
        let keys: Vec<_> = keys.iter().map(ToString::to_string).collect();
        let keys = if let [key] = &keys[..] {
            format!("= {key}")
        } else {
            format!("IN ({})", keys.join(", "))
        };
        let sql = format!("UPDATE {table} SET v = v || ' {element}' WHERE k {keys}");
        let tag = client.execute(&sql).await?.tag;
        let count = tag.strip_prefix("UPDATE ").and_then(|count| count.parse().ok());
        count.ok_or_else(|| ClientError::new("XX000", &format!("{sql}: {tag}")))
    }

    /// A transaction that is one statement; false if there is no such list to append to.
    pub(super) async fn alone(
        &self,
        client: &mut dyn Client,
        steps: &mut [Step],
    ) -> Result<bool, ClientError> {
        let Some(Step::Append(_, element)) = steps.first() else {
            return self.read(client, steps).await.map(|()| true);
        };
        let keys: Vec<_> = steps.iter().map(Step::key).collect();
        match self.update(client, &keys, *element).await? {
            count if count == keys.len() => Ok(true),
            0 if keys.len() == 1 => Ok(false),
            count => {
                let text = format!("of {keys:?}, which were there, {count} are left");
                Err(ClientError::new("XX001", &text))
            }
        }
    }

    /// Several lists, in one statement.
    pub(super) async fn read(
        &self,
        client: &mut dyn Client,
        steps: &mut [Step],
    ) -> Result<(), ClientError> {
        let keys = steps.iter().map(Step::key);
        let selects: Vec<_> = (0..self.tables)
            .filter_map(|table| {
                let keys: Vec<_> = keys
                    .clone()
                    .filter(|key| key / LISTS % self.tables == table)
                    .map(|key| key.to_string())
                    .collect();
                let select = "SELECT k, v FROM lists";
                let keys = (!keys.is_empty()).then(|| keys.join(", "))?;
                Some(format!("{select}{table} WHERE k IN ({keys})"))
            })
            .collect();
        let reply = client.execute(&selects.join(" UNION ALL ")).await?;
        for step in steps {
            if let Step::Read(key, list) = step {
                *list = Some(find(&reply, *key)?);
            }
        }
        Ok(())
    }
}

/// All steps in one CALL: a step without an element reads, and each list that was read ends with a semicolon.
pub(super) async fn call(client: &mut dyn Client, steps: &mut [Step]) -> Result<(), ClientError> {
    let arguments = steps.iter().map(|step| match step {
        Step::Append(key, element) => (key.to_string(), element.to_string()),
        Step::Read(key, _) => (key.to_string(), "NULL".to_owned()),
    });
    let (keys, elements): (Vec<_>, Vec<_>) = arguments.unzip();
    let sql = format!("CALL lists_do('{{{}}}', '{{{}}}', '')", keys.join(","), elements.join(","));
    let reply = client.execute(&sql).await?;
    let seen = reply.rows.first().and_then(|row| row.first()?.as_deref()).unwrap_or_default();
    let parse = |list: &str| list.split_whitespace().map(|it| it.parse().ok()).collect();
    let mut lists = seen.split_terminator(';');
    for step in steps {
        if let Step::Read(_, list) = step {
            let missing = || ClientError::new("XX001", &format!("{sql}: no list: {seen:?}"));
            *list = Some(lists.next().and_then(parse).ok_or_else(missing)?);
        }
    }
    Ok(())
}

/// The list of that key among rows of keys and texts.
fn find(reply: &Reply, key: Key) -> Result<Vec<Element>, ClientError> {
    let name = key.to_string();
    let mut rows = reply.rows.iter().filter(|row| row[0].as_ref() == Some(&name));
    let Some(row) = rows.next() else { return Ok(Vec::new()) };
    let elements = row[1].as_deref().unwrap_or_default().split(' ').map(str::parse);
    match (elements.collect(), rows.next()) {
        (Ok(list), None) => Ok(list),
        _ => Err(ClientError::new("XX001", &format!("key {key}: no list: {:?}", reply.rows))),
    }
}
