# The peer of `remote-tuples`: Ruby's own tuple space, Rinda, served to other processes by DRb. Prints the pairs per second of CPU time of
# the server and its clients together. With 0 clients, two processes wake each other through the space.
#   ruby remoteRinda.rb CLIENTS SECONDS
require 'drb'
require 'json'
require 'rinda/tuplespace'

clients, seconds = Integer(ARGV[0]), Float(ARGV[1])

def now
  Process.clock_gettime(Process::CLOCK_MONOTONIC)
end

# The processes that were started.
PIDS = []
at_exit { PIDS.each { |pid| Process.kill('KILL', pid) } }

# Seconds of CPU time of all processes so far.
def spent
  PIDS.sum { |pid| File.read("/proc/#{pid}/stat").split(') ').last.split[11, 2].sum(&:to_i) } / 100.0 +
    Process.clock_gettime(Process::CLOCK_PROCESS_CPUTIME_ID)
end

# Runs the block in a process of its own, which then waits until this one ends.
def forked
  reader, writer = IO.pipe
  PIDS << fork do
    at_exit { exit! }
    reader.close
    yield writer
    writer.flush
    sleep
  end
  writer.close
  reader
end

uri = forked do |writer|
  DRb.start_service('druby://127.0.0.1:0', Rinda::TupleSpace.new)
  writer.puts DRb.uri
end.gets.chomp

connect = lambda do
  DRb.start_service('druby://127.0.0.1:0')
  DRbObject.new_with_uri(uri)
end

# Repeats the block for a time. Returns how often.
count = lambda do |&one|
  done = 0
  until_ = now + seconds * 2
  while now < until_
    one.call
    done += 1
  end
  done
end

if clients.zero?
  forked do
    space = connect.call
    loop { space.write(['pong', space.take(['ping', nil])[1]]) }
  end
  space = connect.call
  from = spent
  pairs = count.call do
    space.write(['ping', 1])
    space.take(['pong', 1])
  end
else
  from = spent
  counts = Array.new(clients) do |client|
    forked do |writer|
      space = connect.call
      written = 0
      writer.puts(count.call do
        space.write(['job', "of #{client}", written])
        raise 'a tuple came out of order' unless space.take(['job', "of #{client}", nil])[2] == written
        written += 1
      end)
    end
  end
  pairs = counts.sum { |reader| reader.gets.to_i }
end
puts({ value: pairs / (spent - from) }.to_json)
