# Runs unmodified Sidekiq against synod, with three queues in different groups.
#
#   ruby jobs.rb PORT JOBS PAUSE-MS
#
# Starts the workers, prints "ready" once they are waiting, and enqueues JOBS jobs, PAUSE-MS apart.
# With a pause, the first five jobs are scheduled for one second later. Exits with an error unless
# every job ran exactly once and Sidekiq logged no warning or error.
require 'sidekiq/api'
require 'tmpdir'

Redis.silence_deprecations = true if defined?(Redis) && Redis.respond_to?(:silence_deprecations=)
ENV['REDIS_URL'] = "redis://127.0.0.1:#{ARGV[0]}" if $PROGRAM_NAME == __FILE__
QUEUES = %w[critical default low].freeze

class Job
  include Sidekiq::Worker

  def perform(number)
    File.open(ENV.fetch('DONE'), 'a') { |done| done.puts(number) }
  end
end

def await(condition)
  limit = Time.now + 40
  until yield
    abort "timed out after 40 s waiting until #{condition}" if Time.now > limit
    sleep 0.02
  end
end

def enqueue(jobs, pause, done)
  began = Time.now
  jobs.times do |number|
    to = Job.set(queue: QUEUES[number % 3])
    pause.positive? && number < 5 ? to.perform_in(1, number) : to.perform_async(number)
    sleep pause
  end
  await('all jobs are done') { File.readlines(done).size > jobs }
  Time.now - began
end

if $PROGRAM_NAME == __FILE__
  $stdout.sync = true
  Sidekiq.logger.level = Logger::WARN # Sidekiq 7 logs each connection at level INFO
  jobs, pause = Integer(ARGV[1]), Float(ARGV[2]) / 1000
  Dir.mktmpdir do |dir|
    done, log = "#{dir}/done", "#{dir}/log"
    workers = spawn({ 'DONE' => done }, 'sidekiq', '-r', File.expand_path(__FILE__), '-c', '10', *QUEUES.flat_map { |q| ['-q', q] }, %i[out err] => log)
    Job.perform_async(-1)
    await('the workers are ready') { File.exist?(done) }
    sleep 0.2
    puts 'ready'
    sleep 1
    took = enqueue(jobs, pause, done)
    abort 'some jobs ran more than once' unless File.readlines(done).map(&:to_i).sort == (-1...jobs).to_a
    wrong = File.readlines(log).grep(/ERROR|WARN/)
    abort wrong.first unless wrong.empty?
    puts "#{jobs} jobs ran exactly once, at #{(jobs / took).round} a second"
  ensure
    Process.kill('TERM', workers)
    Process.wait(workers)
  end
end
