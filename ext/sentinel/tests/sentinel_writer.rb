# A Sidekiq client and worker for ext/sentinel/tests/sentinel.py, which describes the protocol.
require 'sidekiq'

Redis.silence_deprecations = true if defined?(Redis) && Redis.respond_to?(:silence_deprecations=)
eval(ENV.fetch('CONNECT'))

class Job
  include Sidekiq::Worker

  def perform(number)
    File.open(ENV.fetch('DONE'), 'a') { |done| done.puts(number) }
  end
end

if $PROGRAM_NAME == __FILE__
  $stdout.sync = true
  workers = spawn('sidekiq', '-r', File.expand_path(__FILE__), '-c', '2', out: :err)
  (1..).each do |number|
    break if File.exist?(ENV.fetch('STOP'))

    begin
      Job.perform_async(number)
      puts "ok #{number} 0"
    rescue StandardError => e
      puts "error #{e.class}: #{e.message}"
    end
    sleep 0.05
  end
  puts 'stopped'
  Process.wait(workers)
end
