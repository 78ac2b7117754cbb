# Sidekiq, unmodified, with three queues that lie in different groups.   ruby jobs.rb PORT JOBS PAUSE-MS
# Starts workers, says "ready" once they wait, gives them jobs (with a pause: some for later), and fails unless each was done once and without an error.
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

def await(what)
  limit = Time.now + 40
  until yield
    abort "not within 40 s: #{what}" if Time.now > limit
    sleep 0.02
  end
end

def give(jobs, pause, done)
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
  Sidekiq.logger.level = Logger::WARN # Sidekiq 7 says there that it connects
  jobs, pause = Integer(ARGV[1]), Float(ARGV[2]) / 1000
  Dir.mktmpdir do |dir|
    done, log = "#{dir}/done", "#{dir}/log"
    workers = spawn({ 'DONE' => done }, 'sidekiq', '-r', File.expand_path(__FILE__), '-c', '10', *QUEUES.flat_map { |q| ['-q', q] }, %i[out err] => log)
    Job.perform_async(-1)
    await('the workers wait') { File.exist?(done) }
    sleep 0.2
    puts 'ready'
    sleep 1
    took = give(jobs, pause, done)
    abort 'some jobs were done twice' unless File.readlines(done).map(&:to_i).sort == (-1...jobs).to_a
    wrong = File.readlines(log).grep(/ERROR|WARN/)
    abort wrong.first unless wrong.empty?
    puts "#{jobs} done, each once: #{(jobs / took).round} a second"
  ensure
    Process.kill('TERM', workers)
    Process.wait(workers)
  end
end
