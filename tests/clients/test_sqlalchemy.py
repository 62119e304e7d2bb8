"""SQLAlchemy 2: models, relationships, reflection, and transactions that are tried again."""

import datetime as dt
import decimal
import os
import uuid

import pytest
import sqlalchemy as sa
from sqlalchemy.dialects.postgresql import INTERVAL, JSONB, insert
from sqlalchemy.exc import IntegrityError, OperationalError
from sqlalchemy.orm import (
    DeclarativeBase,
    Mapped,
    Session,
    joinedload,
    mapped_column,
    relationship,
    selectinload,
)

from conftest import drop_everything

URL = f"postgresql+psycopg://tester@127.0.0.1:{os.environ['MERIDIAN_PORT']}/meridian"


class Base(DeclarativeBase):
    pass


membership = sa.Table(
    "membership",
    Base.metadata,
    sa.Column("person_id", sa.ForeignKey("person.id", ondelete="CASCADE"), primary_key=True),
    sa.Column("team_id", sa.ForeignKey("team.id"), primary_key=True),
)


class Person(Base):
    __tablename__ = "person"
    __table_args__ = (
        sa.CheckConstraint("length(name) > 0", name="named"),
        sa.Index("by_name_and_age", "name", sa.desc("age")),
    )

    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[str] = mapped_column(sa.String(40))
    email: Mapped[str | None] = mapped_column(unique=True)
    age: Mapped[int] = mapped_column(sa.SmallInteger, server_default="18")
    joined: Mapped[dt.datetime] = mapped_column(
        sa.DateTime(timezone=True), server_default=sa.func.now()
    )
    orders: Mapped[list["Order"]] = relationship(
        back_populates="buyer", cascade="all, delete-orphan"
    )
    teams: Mapped[list["Team"]] = relationship(secondary=membership, back_populates="people")


class Team(Base):
    __tablename__ = "team"

    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[str] = mapped_column(sa.Text, index=True)
    people: Mapped[list[Person]] = relationship(secondary=membership, back_populates="teams")


class Order(Base):
    __tablename__ = "order"

    id: Mapped[uuid.UUID] = mapped_column(primary_key=True, default=uuid.uuid4)
    buyer_id: Mapped[int] = mapped_column(sa.ForeignKey("person.id"))
    total: Mapped[decimal.Decimal] = mapped_column(sa.Numeric(10, 2))
    paid: Mapped[bool] = mapped_column(default=False)
    day: Mapped[dt.date]
    within: Mapped[dt.timedelta | None] = mapped_column(INTERVAL)
    details: Mapped[dict] = mapped_column(JSONB, default=dict)
    buyer: Mapped[Person] = relationship(back_populates="orders")


@pytest.fixture
def engine(connection):
    engine = sa.create_engine(URL)
    Base.metadata.create_all(engine)
    yield engine
    engine.dispose()
    drop_everything(connection)


@pytest.fixture
def session(engine):
    """A session in which Ada has two orders and a team, and Bob has nothing."""
    day = dt.date(2024, 2, 29)
    with Session(engine) as session:
        first = Order(
            total=decimal.Decimal("12.50"), day=day, details={"gift": True, "tags": ["a", "b"]}
        )
        second = Order(
            total=decimal.Decimal("7.25"), day=day, paid=True, within=dt.timedelta(days=3)
        )
        ada = Person(
            name="Ada",
            email="ada@example.org",
            age=36,
            orders=[first, second],
            teams=[Team(name="Red")],
        )
        session.add_all([ada, Person(name="Bob")])
        session.commit()
        yield session


def test_models_come_back(session):
    ada, bob = session.scalars(sa.select(Person).order_by(Person.name)).all()
    assert (ada.name, ada.age, bob.email, bob.age) == ("Ada", 36, None, 18)
    assert ada.joined.tzinfo is not None
    assert sum(order.total for order in ada.orders) == decimal.Decimal("19.75")
    assert ada.teams[0].people == [ada]
    assert {order.within for order in ada.orders} == {None, dt.timedelta(days=3)}


@pytest.mark.parametrize("load", [joinedload, selectinload])
def test_relationships_are_loaded_at_once(session, load):
    query = sa.select(Person).options(load(Person.orders), load(Person.teams)).order_by(Person.id)
    people = session.scalars(query).unique().all()
    assert [(len(person.orders), len(person.teams)) for person in people] == [(2, 1), (0, 0)]


def test_queries(session):
    spent = sa.func.coalesce(sa.func.sum(Order.total), 0).label("spent")
    query = (
        sa.select(Person.name, spent).outerjoin(Order).group_by(Person.name).order_by(spent.desc())
    )
    assert session.execute(query).all() == [("Ada", decimal.Decimal("19.75")), ("Bob", 0)]
    gifts = sa.select(Order).where(Order.details["gift"].as_boolean())
    assert session.scalars(gifts).one().total == decimal.Decimal("12.50")
    tagged = sa.select(Order.total).where(Order.details.contains({"tags": ["a"]}))
    assert session.scalars(tagged).all() == [decimal.Decimal("12.50")]
    idle = sa.select(Person.name).where(~Person.orders.any())
    assert session.scalars(idle).all() == ["Bob"]
    latest = sa.select(sa.func.max(Order.day)).where(Order.buyer_id == Person.id).scalar_subquery()
    assert session.execute(sa.select(Person.name, latest).order_by(Person.id)).all()[1] == (
        "Bob",
        None,
    )
    some = sa.select(Person.name).where(Person.id.in_([1, 2, 3]), Person.name.startswith("A"))
    assert session.scalars(some).all() == ["Ada"]
    rank = sa.func.rank().over(partition_by=Order.buyer_id, order_by=Order.total)
    assert sorted(session.scalars(sa.select(rank))) == [1, 2]
    month = sa.extract("month", Order.day)
    assert session.execute(sa.select(month, sa.func.count()).group_by(month)).all() == [(2, 2)]


def test_changes(session):
    bob = session.scalars(sa.select(Person).filter_by(name="Bob")).one()
    bob.email, bob.teams = "bob@example.org", [Team(name="Blue"), Team(name="Green")]
    session.commit()
    ada = session.get(Person, 1, with_for_update=True)
    ada.orders.pop()
    session.commit()
    assert session.scalar(sa.select(sa.func.count()).select_from(Order)) == 1
    session.delete(bob)
    session.commit()
    assert session.scalar(sa.select(sa.func.count()).select_from(membership)) == 1
    older = sa.update(Person).values(age=Person.age + 1).returning(Person.name, Person.age)
    assert session.execute(older).all() == [("Ada", 37)]
    session.execute(sa.delete(Order).where(Order.paid))
    session.rollback()


def test_many_rows_at_once(session):
    people = [Person(name=f"p{number}", email=f"{number}@example.org") for number in range(1500)]
    session.add_all(people)
    session.commit()
    assert len({person.id for person in people}) == 1500
    rows = [{"name": "again", "email": f"{number}@example.org"} for number in range(1400, 1600)]
    new = insert(Person).values(rows)
    both = new.on_conflict_do_update(index_elements=["email"], set_={"name": new.excluded.name})
    session.execute(both)
    again = sa.select(sa.func.count()).where(Person.name == "again")
    assert session.scalar(again) == 200
    session.rollback()


def test_errors(session):
    session.add(Person(name="Eve", email="ada@example.org"))
    with pytest.raises(IntegrityError, match="person_email_key"):
        session.flush()
    session.rollback()
    with pytest.raises(IntegrityError, match="named"), session.begin_nested():
        session.execute(sa.insert(Person).values(name=""))
    assert session.scalar(sa.select(sa.func.count(Person.id))) == 2


def test_reflection(engine):
    inspector = sa.inspect(engine)
    assert set(inspector.get_table_names()) == {"person", "team", "order", "membership"}
    assert inspector.get_pk_constraint("membership")["constrained_columns"] == [
        "person_id",
        "team_id",
    ]
    columns = {column["name"]: column for column in inspector.get_columns("person")}
    assert str(columns["name"]["type"]) == "VARCHAR(40)"
    assert columns["email"]["nullable"] and not columns["age"]["nullable"]
    assert columns["joined"]["type"].timezone
    foreign = {
        key["constrained_columns"][0]: key for key in inspector.get_foreign_keys("membership")
    }
    assert foreign["person_id"]["referred_table"] == "person"
    assert foreign["person_id"]["options"] == {"ondelete": "CASCADE"}
    assert [key["column_names"] for key in inspector.get_unique_constraints("person")] == [
        ["email"]
    ]
    assert [check["name"] for check in inspector.get_check_constraints("person")] == ["named"]
    indexes = {index["name"]: index for index in inspector.get_indexes("person")}
    assert indexes["by_name_and_age"]["column_names"] == ["name", "age"]
    assert inspector.has_table("team") and not inspector.has_table("nothing")


def test_who_loses_a_conflict_tries_again(session, engine):
    def pay(amount):
        for attempt in range(10):
            try:
                with Session(engine) as mine, mine.begin():
                    mine.connection(execution_options={"isolation_level": "SERIALIZABLE"})
                    ada = mine.get(Person, 1)
                    if attempt == 0:
                        # Somebody else is quicker.
                        with Session(engine) as other, other.begin():
                            other.execute(sa.text("SET lock_timeout = '2s'"))
                            other.get(Person, 1).age += 1
                    ada.age += amount
                return attempt
            except OperationalError as error:
                assert error.orig.sqlstate in ("40001", "55P03")
        raise AssertionError("ten conflicts")

    pay(10)
    session.expire_all()
    assert session.get(Person, 1).age >= 46
