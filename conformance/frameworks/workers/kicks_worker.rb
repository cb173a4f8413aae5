# An ordinary Kicks worker. It calls the bank, which the test plays (support/framework_rig.py).
gem 'kicks', '3.3.0'
require 'sneakers'
require 'sneakers/runner'
require 'socket'

Sneakers.configure(amqp: ENV['AMQP_URL'], vhost: '/', workers: 1, log_level: 'info')

class Orders
  include Sneakers::Worker
  from_queue 'orders', arguments: ENV['PRIORITIES'] ? {'x-max-priority' => 9} : {}

  def work_with_params(job, _delivery, properties)
    attempt = (properties[:headers] || {}).fetch('x-delivery-count', 0) + 1
    TCPSocket.open('127.0.0.1', ENV['BANK_PORT']) do |bank|
      bank.puts("#{ENV['WORKER']} #{job} #{attempt}")
      raise 'the bank does not answer' unless bank.read == 'ok'
    end
    ack!
  end
end

Sneakers::Runner.new([Orders]).run
