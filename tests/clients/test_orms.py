"""Rails and TypeORM migrate, read and write, and then find the schema that they have made."""

from pathlib import Path

from conftest import POSTGRES, run

HERE = Path(__file__).parent


def rails(database, *arguments):
    return run("ruby", HERE / "rails.rb", database.url, *arguments)


def without_own_extension(schema):
    return schema.replace('  enable_extension "meridian"\n', "")


def test_rails(database, new_database, tmp_path):
    reference = new_database(POSTGRES)
    for own in (database, reference):
        assert rails(own, "migrate") == "2\n"
    assert rails(database, "use") == rails(reference, "use")
    assert rails(database.on_another_node(), "migrate") == "0\n"
    schema = rails(database, "dump")
    assert without_own_extension(schema) == rails(reference, "dump")

    (tmp_path / "schema.rb").write_text(schema)
    copy = new_database()
    rails(copy, "load", tmp_path / "schema.rb")
    (tmp_path / "schema.rb").write_text(without_own_extension(schema))
    rails(reference, "load", tmp_path / "schema.rb")
    assert without_own_extension(rails(copy, "dump")) == rails(reference, "dump")
    assert rails(database, "rollback") == "2\n"
    assert database.rows("SELECT to_regclass('posts')") == [(None,)]


TYPEORM = """
const { DataSource, EntitySchema, ILike } = require("typeorm");
const [url, step, version] = process.argv.slice(1);
const isRevised = version === "2";
const User = new EntitySchema({
  name: "user",
  columns: {
    id: { type: "uuid", primary: true, generated: "uuid" },
    email: { type: "varchar", length: 80, unique: true, comment: "For the login" },
    role: { type: "enum", enum: ["reader", "writer", ...(isRevised ? ["admin"] : [])],
            default: "reader" },
    active: { type: "boolean", default: true },
    created: { type: "timestamptz", precision: 3, createDate: true },
    updated: { type: "timestamp", updateDate: true },
    deleted: { type: "timestamp", deleteDate: true, nullable: true },
  },
});
const Tag = new EntitySchema({
  name: "tag",
  columns: {
    id: { type: "int", primary: true, generated: "identity", generatedIdentity: "ALWAYS" },
    name: { type: "text", default: "new" },
  },
});
const Post = new EntitySchema({
  name: "post",
  columns: {
    id: { type: "bigint", primary: true, generated: true },
    title: { type: "varchar", default: "Untitled" },
    price: { type: "numeric", precision: 8, scale: 2, default: 0 },
    rating: { type: "double precision", nullable: !isRevised, ...(isRevised && { default: 1.5 }) },
    words: { type: "text", array: true, default: [] },
    extra: { type: "jsonb", default: {} },
    day: { type: "date", default: () => "CURRENT_DATE" },
    version: { type: "int", version: true },
    ...(isRevised && { views: { type: "int", default: 0 } }),
  },
  relations: {
    author: { type: "many-to-one", target: "user", onDelete: "CASCADE" },
    tags: { type: "many-to-many", target: "tag", joinTable: true, cascade: true },
  },
  indices: [{ columns: ["title", "day"] }, { columns: ["rating"], where: "rating > 0" }],
  uniques: [{ columns: ["title", "author"] }],
  checks: [{ expression: "price >= 0" }],
});

async function use(source) {
  const [users, posts] = [User, Post].map((it) => source.getRepository(it));
  const ann = await users.save({ email: "ann@example.com" });
  await source.transaction(async (manager) => {
    const post = { title: "Hello", author: ann, rating: 2, words: ["a"], tags: [{ name: "sql" }] };
    const { id } = await manager.save(Post, post);
    await manager.findOne(Post, { where: { id }, lock: { mode: "pessimistic_write" } });
    await manager.increment(Post, { id }, "price", 2.5);
  });
  await users.upsert({ email: ann.email, role: "writer" }, ["email"]);
  const where = { title: ILike("hel%") };
  const relations = { author: true, tags: true };
  const [[post], count] = await posts.findAndCount({ where, relations, take: 5 });
  await users.softDelete(ann.id);
  const { price, words, version, author, tags } = post;
  console.log(count, price, words[0], version, author.role, tags[0].name, await users.count());
}

(async () => {
  const source = new DataSource({ type: "postgres", url, entities: [User, Tag, Post] });
  await source.initialize();
  if (step === "migrate") await source.synchronize();
  if (step === "use") await use(source);
  if (step === "drop") await source.dropDatabase();
  if (step === "compare") {
    const { upQueries } = await source.driver.createSchemaBuilder().log();
    upQueries.forEach((it) => console.log(it.query));
  }
  await source.destroy();
})();
"""


def typeorm(database, step, version):
    return run("node", "-e", TYPEORM, database.url, step, str(version))


def test_typeorm(database):
    typeorm(database, "migrate", 1)
    assert typeorm(database, "use", 1) == "1 2.50 a 2 writer sql 0\n"
    assert typeorm(database.on_another_node(), "compare", 1) == ""
    assert 'ADD "views" integer' in typeorm(database, "compare", 2)
    typeorm(database, "migrate", 2)
    assert typeorm(database, "compare", 2) == ""
    assert database.rows('SELECT role::text, views FROM "user", post') == [("writer", 0)]
    typeorm(database, "drop", 2)
    assert database.rows("SELECT to_regclass('post')") == [(None,)]
