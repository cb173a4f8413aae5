# Fails in the way that its argument names.
Thread.new { raise 'no charge' }.join if ARGV[0] == 'thread'
begin
  { 'EUR' => 1 }.fetch('CHF')
rescue KeyError => e
  abort e.full_message(highlight: true) if ARGV[0] == 'colour'
  raise ARGV[0] == 'cause' ? ArgumentError.new('no charge') : e
end
