"""A new Django project, and Alembic's migrations."""

import sys

import sqlalchemy as sa
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from alembic.operations import Operations

from conftest import run
from test_dump import SHOP

MODELS = """
from django.contrib.auth.models import User
from django.db import models
from django.db.models.functions import Lower

class Tag(models.Model):
    name = models.CharField(max_length=20)

    class Meta:
        constraints = [models.UniqueConstraint(Lower("name"), name="tag_name")]

class Post(models.Model):
    author = models.ForeignKey(User, on_delete=models.CASCADE)
    tags = models.ManyToManyField(Tag)
    title = models.CharField(max_length=40, db_index=True)
    votes = models.PositiveIntegerField(default=0)
    extra = models.JSONField(default=dict)
    written = models.DateTimeField(auto_now_add=True)
"""

USE = """
from django.contrib.auth.models import User
from django.db import transaction
from django.db.models import Count, F
from blog.models import Post, Tag

ann = User.objects.create_user("ann")
with transaction.atomic():
    tags = Tag.objects.bulk_create([Tag(name="sql"), Tag(name="rust")])
    post = Post.objects.create(author=ann, title="Hello", extra={"draft": True})
    post.tags.set(tags)
    Post.objects.select_for_update().get(pk=post.pk)
Post.objects.filter(title__icontains="hell", extra__draft=True).update(votes=F("votes") + 2)
posts = Post.objects.filter(written__year__gt=2000).annotate(n=Count("tags"))
print([(post.author.username, post.votes, post.n) for post in posts.iterator()])
print(User.objects.create_user("bob").delete()[0], Tag.objects.get_or_create(name="sql")[1])
"""


def test_django(database, tmp_path):
    def manage(*arguments):
        return run(sys.executable, "manage.py", *arguments, cwd=tmp_path)

    run(sys.executable, "-m", "django", "startproject", "config", tmp_path)
    manage("startapp", "blog")
    server = {"HOST": "127.0.0.1", "PORT": database.port, "USER": "tester", "NAME": database.name}
    default = {"ENGINE": "django.db.backends.postgresql", **server}
    with (tmp_path / "config/settings.py").open("a") as settings:
        settings.write(f"INSTALLED_APPS += ['blog']\nDATABASES = {{'default': {default}}}\n")
    models = tmp_path / "blog/models.py"
    models.write_text(MODELS)
    manage("makemigrations", "blog")
    manage("migrate")
    assert manage("shell", "-v0", "-c", USE) == "[('ann', 2, 2)]\n1 False\n"

    models.write_text(MODELS.replace("PositiveIntegerField(default=0)", "FloatField(null=True)"))
    manage("makemigrations", "blog")
    manage("migrate")
    inspected = manage("inspectdb")
    assert "author = models.ForeignKey(AuthUser, models.DO_NOTHING)" in inspected
    assert "votes = models.FloatField(blank=True, null=True)" in inspected
    assert "unique_together = (('post', 'tag'),)" in inspected
    assert "Unable to inspect" not in inspected
    manage("flush", "--no-input")
    manage("migrate", "blog", "zero")
    assert database.rows("SELECT to_regclass('blog_post')") == [(None,)]


def engine(database):
    return sa.create_engine(database.url.replace("://", "+psycopg://"), poolclass=sa.NullPool)


def test_sqlalchemy_reflects_types_and_identities(database):
    database.psql(SHOP)
    tables = sa.MetaData()
    tables.reflect(engine(database), views=True)
    purchase = tables.tables["purchase"]
    assert purchase.c.state.type.enums == ["open", "paid", "it's gone"]
    assert purchase.c.price.type.name == "amount"
    assert purchase.c.id.identity.start == 100
    assert purchase.c.total.computed.persisted
    assert [key.deferrable for key in purchase.foreign_keys] == [True]
    assert {index.name for index in tables.tables["customer"].indexes} == {"customer_mail"}


def test_alembic_upgrades_and_downgrades(database):
    level = sa.Enum("low", "high", name="level")
    wanted = sa.MetaData()
    sa.Table(
        "task",
        wanted,
        sa.Column("id", sa.Integer, primary_key=True),
        sa.Column("level", level, nullable=False),
        sa.Column("hours", sa.Integer, index=True),
    )
    with engine(database).begin() as connection:
        context = MigrationContext.configure(connection)
        op = Operations(context)
        op.create_table(
            "task",
            sa.Column("id", sa.Integer, primary_key=True),
            sa.Column("level", level, nullable=False),
            sa.Column("time", sa.Text),
        )
        op.execute("INSERT INTO task (level, time) VALUES ('high', '12')")
        op.alter_column("task", "time", type_=sa.Integer, postgresql_using="time::integer")
        op.alter_column("task", "time", new_column_name="hours")
        op.create_index("ix_task_hours", "task", ["hours"])
        assert compare_metadata(context, wanted) == []
    assert database.rows("SELECT * FROM task") == [(1, "high", 12)]
    with engine(database).begin() as connection:
        op = Operations(MigrationContext.configure(connection))
        op.drop_index("ix_task_hours")
        op.drop_table("task")
        level.drop(connection)
        assert sa.inspect(connection).get_table_names() == []
        assert sa.inspect(connection).get_enums() == []
