# A Rails application's database work. Arguments: the database's URL, and `migrate`, `use`, `dump`,
# `load FILE` or `rollback`.
require "active_record"
require "stringio"

ActiveRecord::Base.establish_connection(ARGV[0])
ActiveRecord::Migration.verbose = false
Migration = ActiveRecord::Migration[ActiveRecord::Migration.current_version]

class CreateBlog < Migration
  def change
    enable_extension "pgcrypto"
    create_table :authors, comment: "Who writes" do |t|
      t.string :name, null: false, limit: 40
      t.string :email, index: { unique: true }
      t.boolean :active, default: true, null: false
      t.date :born_on
      t.integer :posts_count, default: 0
      t.timestamps
    end
    create_table :posts do |t|
      t.references :author, null: false, foreign_key: { on_delete: :cascade }
      t.string :title, default: "Untitled", comment: "Shown in lists"
      t.text :body
      t.decimal :price, precision: 8, scale: 2, default: "9.5"
      t.decimal :weight
      t.float :rating
      t.jsonb :extra, default: {}
      t.string :tags, array: true, default: []
      t.binary :cover
      t.datetime :published_at, precision: 3
      t.time :reminder, precision: 0
      t.integer :lock_version, default: 0
      t.timestamps
      t.index %i[title author_id]
      t.index :published_at, where: "published_at IS NOT NULL", order: :desc
      t.index "lower(title)", name: "posts_by_lower_title"
      t.check_constraint "price >= 0", name: "price_is_positive"
    end
    create_table :tokens, id: :uuid do |t|
      t.references :owner, polymorphic: true
      t.datetime :issued_at, default: -> { "CURRENT_TIMESTAMP" }
    end
    create_join_table :authors, :tokens
  end
end

class ReviseBlog < Migration
  def change
    add_column :posts, :views, :bigint, default: 0, null: false
    rename_column :posts, :body, :content
    change_column_default :authors, :active, from: true, to: false
    change_column_null :authors, :email, false, "unknown"
    rename_table :authors_tokens, :grants
    reversible do |direction|
      direction.up { change_column :authors, :name, :string, limit: 80 }
    end
  end
end

class Author < ActiveRecord::Base
  has_many :posts, dependent: :destroy
  validates :email, uniqueness: { case_sensitive: false }
end

class Post < ActiveRecord::Base
  belongs_to :author, counter_cache: true, touch: true
end

class Token < ActiveRecord::Base
  belongs_to :owner, polymorphic: true
end

def migrate(direction)
  migrations = [CreateBlog.new("CreateBlog", 1), ReviseBlog.new("ReviseBlog", 2)]
  history = ActiveRecord::Base.connection.schema_migration
  puts ActiveRecord::Migrator.new(direction, migrations, history).migrate.size
end

def use
  ann = Author.create!(name: "Ann", email: "ann@example.com")
  published = Time.utc(2024, 5, 6, 7, 8, 9.25)
  post = ann.posts.create!(title: "Hi", tags: %w[a b], extra: { draft: true }, published_at: published)
  Author.transaction do
    post.lock!.update!(views: 2, cover: "\x00\xff".b)
    Author.transaction(requires_new: true) do
      ann.posts.create!(title: "Lost")
      raise ActiveRecord::Rollback
    end
  end
  row = { name: "Anne", email: ann.email, created_at: published, updated_at: published }
  Author.upsert_all([row], unique_by: :email)
  found = Post.includes(:author).where("extra @> ?", { draft: true }.to_json).first
  p [found.author.name, found.tags, found.price.to_s, found.cover.bytes, found.published_at.usec]
  p Author.joins(:posts).group(:name).sum(:views).to_a, Author.new(email: ann.email.upcase).valid?
  p Token.create!(owner: ann).reload.id.size
  begin
    post.update!(price: -1)
  rescue ActiveRecord::StatementInvalid => e
    p e.cause.class
  end
  ann.reload.destroy!
  p Post.count
end

case ARGV[1]
when "migrate" then migrate(:up)
when "rollback" then migrate(:down)
when "use" then use
when "load" then load(ARGV[2])
when "dump" then puts ActiveRecord::SchemaDumper.dump(ActiveRecord::Base.connection, StringIO.new).string
end
