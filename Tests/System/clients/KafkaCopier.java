// Copies a topic exactly once with Java's Kafka clients, until the file STOP exists. An error that a transaction cannot be aborted after ends it.
//
// Usage: java KafkaCopier.java SOURCE TARGET GROUP_PROTOCOL SERVERS STOP

import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.serialization.*;

class KafkaCopier {
  public static void main(String[] arguments) {
    while (true) {
      try {
        copy(arguments);
        return;
      } catch (IllegalStateException error) {
        // A race between the two threads of the new consumer: one learns of a new leader while the other advances a position. Positions
        // of other partitions may have advanced past records that were never returned, so new clients begin at the committed ones.
        if (!"Cannot set a new position without a valid current position".equals(error.getMessage())) throw error;
        error.printStackTrace();
      }
    }
  }

  static void copy(String[] arguments) {
    String source = arguments[0], target = arguments[1], servers = arguments[3];
    Map<String, Object> reading = Map.of(
      "bootstrap.servers", servers, "group.id", "copier", "group.protocol", arguments[2], "enable.auto.commit", false,
      "isolation.level", "read_committed", "auto.offset.reset", "earliest", "max.poll.records", 20);
    // The test decides how long an outage may last. On a busy machine, the restart of all nodes can exceed the default of a minute.
    Map<String, Object> writing = Map.of(
      "bootstrap.servers", servers, "transactional.id", "copier", "max.block.ms", 300_000, "transaction.timeout.ms", 300_000);
    try (var consumer = new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer());
         var producer = new KafkaProducer<>(writing, new StringSerializer(), new StringSerializer())) {
      producer.initTransactions();
      consumer.subscribe(List.of(source));
      while (!Files.exists(Path.of(arguments[4]))) {
        var records = consumer.poll(Duration.ofMillis(200));
        if (records.isEmpty()) continue;
        producer.beginTransaction();
        try {
          for (var record : records) producer.send(new ProducerRecord<>(target, record.partition(), null, record.value()));
          producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
          producer.commitTransaction();
        } catch (KafkaException error) {
          error.printStackTrace();
          producer.abortTransaction();
          for (var partition : records.partitions()) consumer.seek(partition, records.records(partition).get(0).offset());
        }
      }
    }
  }
}
