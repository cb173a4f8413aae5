# frozen_string_literal: true

# The business code of the Ruby workers. It calls the bank, which the test plays (support/framework_rig.py).
require "socket"

module Shop
  ARGUMENTS = ENV["PRIORITIES"] ? { "x-max-priority" => 9 } : {}

  def self.handle(job, properties)
    attempt = (properties[:headers] || {}).fetch("x-delivery-count", 0) + 1
    answer = TCPSocket.open("127.0.0.1", ENV.fetch("BANK_PORT")) do |bank|
      bank.puts("#{ENV.fetch('WORKER')} #{job} #{attempt}")
      bank.read
    end
    return if answer == "ok"

    raise "the bank does not answer: #{answer.b.gsub('HALF', "\xF0\x9F".b).force_encoding(Encoding::UTF_8)}"
  end
end
