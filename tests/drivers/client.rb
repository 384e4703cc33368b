# client.rb DATABASE_YML: a client with Rails' ActiveRecord. session.py describes what it reads and prints.
require "active_record"
require "erb"
require "yaml"

$stdout.sync = true
ActiveRecord::Base.establish_connection(YAML.safe_load(ERB.new(ARGV[0]).result)["production"])
models = Hash.new { |all, table| all[table] = Class.new(ActiveRecord::Base) { self.table_name = table } }

while (line = $stdin.gets)
  command, *words = line.split
  begin
    case command
    when "read"
      puts models[words[0]].find(words[1]).name
    when "write"
      models["written"].create!(name: words[0])
      puts "done"
    when "sql"
      puts ActiveRecord::Base.connection.select_value(words.join(" ")) || "done"
    when "sleep"
      driver = ActiveRecord::Base.connection.raw_connection
      Thread.new { $stdin.gets && driver.cancel }
      ActiveRecord::Base.connection.execute("SELECT pg_sleep(60)")
      puts "done"
    end
  rescue StandardError => error
    puts "error: #{error.message.split.join(' ')}"
    ActiveRecord::Base.connection_pool.disconnect!
  end
end
